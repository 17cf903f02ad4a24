//! The workloads' requests in etcd's v3 API, and the decoding of their responses.
//!
//! The field numbers are those of etcd's `rpc.proto` and `kv.proto`.

use std::{net::SocketAddr, time::Duration};

use bytes::BytesMut;

use super::{
    Call, TRANSACTION_KEYS, TTL_S,
    data::{Entry, Expected, verdict},
};
use crate::{
    Error, Result,
    harness::cluster::etcd,
    measure::load::{
        Calls, Consistency, KvCalls, Op, Verdict,
        protobuf::{field, fields, number, put_bytes, put_number},
    },
};

const TIMEOUT: Duration = Duration::from_secs(15);

/// One client of a workload.
#[derive(Clone)]
pub(super) struct EtcdCalls {
    pub(super) call: Call,
    pub(super) expected: Expected,
}

impl Calls for EtcdCalls {
    fn put(&self, key: &[u8], value: &[u8], message: &mut BytesMut) -> &'static [u8] {
        if self.call != Call::Transaction {
            return KvCalls.put(key, value, message);
        }
        for at in 0..TRANSACTION_KEYS {
            let (mut put, mut operation) = (BytesMut::new(), BytesMut::new());
            KvCalls.put(
                &[key, format!("/{at}").as_bytes()].concat(),
                value,
                &mut put,
            );
            put_bytes(2, &put, &mut operation); // request_put
            put_bytes(2, &operation, message); // success
        }
        b"/etcdserverpb.KV/Txn"
    }

    fn get(&self, key: &[u8], consistency: Consistency, message: &mut BytesMut) -> &'static [u8] {
        match self.call {
            Call::Renew => {
                let lease = String::from_utf8_lossy(key).parse().unwrap_or(0);
                put_number(1, lease, message);
                b"/etcdserverpb.Lease/LeaseKeepAlive"
            }
            Call::Watch | Call::BlockingQuery => {
                let mut create = BytesMut::new();
                put_bytes(1, key, &mut create);
                put_bytes(1, &create, message);
                b"/etcdserverpb.Watch/Watch"
            }
            Call::List | Call::Names => {
                // The prefix ends with a slash, which `0` follows.
                put_bytes(2, &[&key[..key.len() - 1], b"0"].concat(), message); // range_end
                put_number(8, u64::from(self.call == Call::Names), message); // keys_only
                KvCalls.get(key, consistency, message)
            }
            _ => KvCalls.get(key, consistency, message),
        }
    }

    fn classify(&self, _: Op, message: &[u8]) -> Verdict {
        match self.call {
            Call::Put => Verdict::Done,
            Call::Register | Call::UpdateCheck => unreachable!("etcd has no catalog"),
            Call::Transaction => {
                let written = fields(message, 3).count();
                verdict(written == TRANSACTION_KEYS, || {
                    format!("{written} keys were set")
                })
            }
            Call::Renew => verdict(number(message, 3) > 0, || "the lease has no TTL".into()),
            Call::Get | Call::List | Call::Names => {
                self.expected.check(fields(message, 2).map(entry))
            }
            // The first message says that the watch was created.
            Call::Watch | Call::BlockingQuery if number(message, 3) == 1 => Verdict::Done,
            Call::Watch | Call::BlockingQuery => {
                let events = fields(message, 11);
                self.expected
                    .check(events.map(|event| entry(field(event, 2))))
            }
        }
    }

    fn is_streaming(&self) -> bool {
        matches!(self.call, Call::Renew | Call::Watch | Call::BlockingQuery)
    }
}

fn entry(key_value: &[u8]) -> Entry<'_> {
    (field(key_value, 1), field(key_value, 5))
}

/// Grants a lease, and returns its id.
pub(super) fn grant_lease(host: SocketAddr) -> Result<String> {
    let granted = etcd::post(
        host,
        "/v3/lease/grant",
        &format!(r#"{{"TTL":{TTL_S}}}"#),
        TIMEOUT,
    )?;
    let id = granted["ID"].as_str().map(str::to_owned);
    id.ok_or_else(|| Error::Server(format!("{host}: a lease has no id: {granted}")))
}
