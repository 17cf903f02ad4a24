//! Runs random commands, and compares what admission counts and reserves with what the allocator gives.

use curia_fsm::{
    FEATURE_LEVEL,
    catalog::CatalogVerb,
    command::growth::{Growth, MEMORY_PER_PENDING_BYTE},
    level,
    login::LoginCommand,
    sessions::Tick,
    txn_catalog::{KvOp, MixedOp, MixedTxn},
};
use curia_state::records::{AclAuthMethod, AclBindingRule, Node};
use curia_testkit::counting::{Counting, counted};
use wire::{TxnOp, TxnOps, TxnVerb};

use super::*;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The first nodes of the trees of all tables and indexes, and the state machine's buffers.
const FIXED_BYTES: isize = 100 << 10;
/// The same for the staged state of a restore, which also allocates the directory of the services' point index.
const STAGED_BYTES: isize = FIXED_BYTES + (32 << 10);
/// What a command that is never refused may add: the first nodes of some trees, and a lock-delay.
const UNRESERVED_BYTES_MAX: isize = 12 << 10;

/// The commands for one draw: those of [`command`], or a transaction, a login, a tick or a restore of the state.
fn commands_for(fsm: &Fsm, (kind, a, b): (u8, u8, u8)) -> Vec<Vec<u8>> {
    let (keys, value) = (Vec::from_iter((0..b % 64).map(|at| [b't', a, at])), [0; 9]);
    let op = |key| TxnOp {
        value: &value,
        ..TxnOp::new(TxnVerb::Kv(KvVerb::Set), key)
    };
    let one = match kind {
        0..8 => {
            let ops = Vec::from_iter(keys.iter().map(|key| op(&key[..])));
            Command::Txn(TxnOps::new(&ops)).encode()
        }
        8..16 => {
            let node = Box::new(Node {
                node: format!("t{a}"),
                ..Node::default()
            });
            let verb = [CatalogVerb::Set, CatalogVerb::Delete][usize::from(b % 4 == 0)];
            let of_key = |key: &[u8; 3]| KvOp {
                verb: TxnVerb::Kv(KvVerb::Set),
                key: key.into(),
                value: value.into(),
                flags: 0,
                index: 0,
                session: Vec::new(),
                args: None,
            };
            let ops = keys.iter().map(of_key).map(MixedOp::Kv);
            let ops = ops.chain([MixedOp::Node { verb, node }]).collect();
            RecordOp::Txn(MixedTxn { ops }).encode()
        }
        16..20 => LoginCommand::SetMethod(AclAuthMethod {
            name: "m".into(),
            method_type: "jwt".into(),
            ..AclAuthMethod::default()
        })
        .encode(),
        20..24 => LoginCommand::SetRule {
            rule: AclBindingRule {
                id: uuid(7, a),
                auth_method: "m".into(),
                ..AclBindingRule::default()
            },
            create: true,
        }
        .encode(),
        24..32 => LoginCommand::Login {
            token: AclToken {
                accessor_id: uuid(8, a),
                secret_id: uuid(9, a),
                auth_method: "m".into(),
                local: true,
                node_identities: vec![NodeIdentity {
                    node_name: "n1".into(),
                    datacenter: "dc1".into(),
                }],
                ..AclToken::default()
            },
            index: curia_fsm::login::tables_index(fsm.store().tables()).0,
        }
        .encode(),
        32..40 => RecordOp::LeaseClock(Tick {
            elapsed_ms: 100 * u64::from(a),
        })
        .encode(),
        40 => {
            let steps = indexes::steps(&rows(fsm), 0).into_iter();
            return steps.map(|[step, _]| step).collect();
        }
        _ => return vec![command((kind, a, b))],
    };
    vec![one.into()]
}

proptest! {
    #[test]
    fn no_command_takes_more_than_is_counted_and_reserved(draws in some(400)) {
        let mut fsm = Fsm::new();
        carry_out(&mut fsm, &level::raise(FEATURE_LEVEL));
        let (mut allocated, mut reserved) = (0, 0);
        for drawn in draws {
            for command in commands_for(&fsm, drawn) {
                let (count, ()) = counted(|| {
                    carry_out(&mut fsm, &command);
                    while fsm.release_some(usize::MAX) {}
                });
                allocated += count.live;
                match Growth::of(&command) {
                    Growth::Shrinks | Growth::Keeps => prop_assert!(count.live <= UNRESERVED_BYTES_MAX, "{}", count.live),
                    Growth::Coordinates | Growth::Grows => {
                        reserved += MEMORY_PER_PENDING_BYTE as isize * command.len() as isize;
                    }
                }
                let staged = fsm.staged().map(|it| it.memory().live as isize);
                let counted = fsm.store().memory().live as isize + staged.unwrap_or(0);
                let fixed = FIXED_BYTES + STAGED_BYTES * isize::from(staged.is_some());
                prop_assert!(allocated <= fixed + counted.min(reserved), "{allocated} of {counted} and {reserved}");
            }
        }
    }
}
