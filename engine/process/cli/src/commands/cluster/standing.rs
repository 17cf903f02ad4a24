//! Judges a machine by comparing the folder with a survey. It does no I/O.

use clap::ValueEnum;

use super::{
    folder::Folder,
    plan::Machine,
    rotation::{Rotation, Step},
    state::State,
    survey::{Seen, Survey},
};

/// How far a machine has joined.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Standing {
    Joined,
    /// The cluster has not seen it with the folder's tokens and address.
    Absent,
    /// It is alive with earlier tokens, so their revocation would take it down.
    OldTokens,
    /// It has loaded its bundle, and still listens at another address.
    OldAddress,
    /// The cluster takes it for alive, but no server hears it.
    Unheard,
    /// It had joined, and has failed.
    Down,
    NoVote,
}

/// What the operator must do for a machine.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Need {
    Bundle,
    Restart,
}

/// A machine of the folder, and what is known of it.
pub(super) struct Observed<'a> {
    pub(super) name: &'a str,
    machine: &'a Machine,
    state: &'a State,
    pub(super) seen: Seen,
}

pub(super) fn observe<'a>(folder: &'a Folder, survey: &Survey) -> Vec<Observed<'a>> {
    let machines = folder.plan.machines.iter();
    Vec::from_iter(machines.map(|(name, machine)| Observed {
        name,
        machine,
        state: &folder.state,
        seen: survey.get(name).cloned().unwrap_or_default(),
    }))
}

impl Observed<'_> {
    fn has_tokens(&self) -> bool {
        match &self.seen.tokens {
            Some(mark) => mark == self.machine.tokens_mark(),
            None => self.state.superseded(self.name).is_empty(),
        }
    }

    pub(super) fn standing(&self) -> Standing {
        let seen = &self.seen;
        match (
            self.has_tokens(),
            seen.address == Some(self.machine.address),
        ) {
            (true, true) if !seen.is_alive => Standing::Down,
            (true, true) if !seen.is_running => Standing::Unheard,
            (true, true) if seen.awaits_vote => Standing::NoVote,
            (true, true) => Standing::Joined,
            (true, false) if seen.is_running => Standing::OldAddress,
            (false, true) if seen.is_alive => Standing::OldTokens,
            _ => Standing::Absent,
        }
    }

    pub(super) fn need(&self, rotation: Option<&Rotation>) -> Option<Need> {
        let seen = &self.seen;
        let restarting =
            rotation.filter(|it| it.step == Step::Restart && seen.is_server && seen.is_running);
        // A member that still admits the old CA could pass the new tokens on, so it cannot be left out.
        if restarting.is_none() && rotation.is_some_and(|it| it.left_out.contains(self.name)) {
            return None;
        }
        if !seen.is_running || seen.round != self.state.round || !self.has_tokens() {
            return Some(Need::Bundle);
        }
        let has_old_connections = restarting.is_some_and(|it| seen.started_ms < Some(it.since_ms));
        has_old_connections.then_some(Need::Restart)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::plan::Plan, *};

    /// Judges a server that has just got new tokens, and has joined unless `change` says otherwise.
    fn judge<T>(change: impl Fn(&mut Seen), verdict: impl Fn(Observed<'_>) -> T) -> T {
        let mut plan = Plan::new("dc1", 1, &[("s1".into(), [10, 0, 0, 1].into())]).unwrap();
        let mut state = State::default();
        state.record_change("s1", plan.renew("s1"), 0);
        let machine = &plan.machines["s1"];
        let mut seen = Seen {
            is_server: true,
            address: Some(machine.address),
            is_alive: true,
            is_running: true,
            tokens: Some(machine.tokens_mark().to_owned()),
            ..Seen::default()
        };
        change(&mut seen);
        verdict(Observed {
            name: "s1",
            machine,
            state: &state,
            seen,
        })
    }

    #[test]
    fn only_a_machine_that_is_heard_with_its_new_tokens_has_joined() {
        let standing = |change: fn(&mut Seen)| judge(change, |it| it.standing());
        assert_eq!(standing(|_| ()), Standing::Joined);
        assert_eq!(standing(|it| it.is_running = false), Standing::Unheard);
        assert_eq!(standing(|it| it.is_alive = false), Standing::Down);
        assert_eq!(standing(|it| it.awaits_vote = true), Standing::NoVote);
        assert_eq!(standing(|it| it.address = None), Standing::OldAddress);
        assert_eq!(standing(|it| it.tokens = None), Standing::OldTokens);
        assert_eq!(
            standing(|it| it.tokens = Some("old".into())),
            Standing::OldTokens
        );
        assert_eq!(
            standing(|it| (it.tokens, it.address) = (None, None)),
            Standing::Absent
        );
        assert_eq!(
            standing(|it| (it.tokens, it.is_alive) = (None, false)),
            Standing::Absent
        );
    }

    #[test]
    fn a_running_server_must_restart_even_if_it_is_left_out() {
        let need = |step, is_left_out: bool, change: fn(&mut Seen)| {
            let rotation = Rotation {
                step,
                since_ms: 5,
                left_out: is_left_out.then(|| "s1".to_owned()).into_iter().collect(),
                ..serde_json::from_str(include_str!("../../../golden/rotation-1.json")).unwrap()
            };
            judge(change, |it| it.need(Some(&rotation)))
        };
        assert_eq!(need(Step::Use, false, |_| ()), None);
        assert_eq!(
            need(Step::Use, false, |it| it.round = 1),
            Some(Need::Bundle)
        );
        assert_eq!(
            need(Step::Use, false, |it| it.is_running = false),
            Some(Need::Bundle)
        );
        assert_eq!(need(Step::Use, true, |it| it.round = 1), None);
        assert_eq!(need(Step::Restart, true, |it| it.is_running = false), None);
        assert_eq!(
            need(Step::Restart, true, |it| it.started_ms = Some(4)),
            Some(Need::Restart)
        );
        assert_eq!(
            need(Step::Restart, false, |it| it.started_ms = Some(5)),
            None
        );
    }
}
