//! Where a standby sends each request, and what it does about an attempt.
//!
//! ```text
//!   Passing ──open──► draining ──record is durable──► Holding ──switched──► Switched
//!      ▲                 │ a problem                     │ aborted
//!      └─────────────────┴───────────────────────────────┘
//! ```
//!
//! Invariant: once its record says `Holding`, a standby sends no write until it has seen the decision. It
//! passes renewals on, but none later than [`CONFIRMATION_LASTS`] after a switch: otherwise a standby that is cut off
//! would keep a lock alive in Consul that curia gives to another.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Attempt, Phase, Report};

/// The file of the [`Record`] in the data directory.
pub const RECORD_FILE: &str = "standby.json";
const FORMAT_VERSION: u32 = 1;
/// How long after it was asked for a confirmation lets renewals pass. The shortest session lasts ten times as long.
pub const CONFIRMATION_LASTS: Duration = Duration::from_secs(1);
/// The [`Report::shortest_ttl_ms`] of every standby. It passes renewals on, so no TTL limits the switch.
pub const PASSES_RENEWALS: u64 = u64::MAX;

/// How far a standby has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stand {
    /// Requests go to Consul.
    #[default]
    Passing,
    /// It has confirmed the attempt of its report, or may have.
    Holding,
    /// The data directory is ready for the client agent.
    Switched,
}

/// What a standby remembers across a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Record {
    /// How far it has come.
    pub stand: Stand,
    /// The id of the cluster whose attempt it has answered last.
    pub cluster: String,
    /// The timeout of that attempt.
    pub timeout_ms: u64,
    /// Its answer.
    pub report: Report,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stored<R> {
    version: u32,
    #[serde(flatten)]
    record: R,
}

/// Why [`RECORD_FILE`] cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableRecord {
    /// It is not a record's JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// It has this format, which is not ours.
    #[error("its version {0} is unknown")]
    Version(u32),
}

impl Record {
    /// The content of [`RECORD_FILE`].
    pub fn encode(&self) -> Vec<u8> {
        let (version, record) = (FORMAT_VERSION, self);
        serde_json::to_vec(&Stored { version, record }).expect("plain data")
    }

    /// Decodes that file.
    pub fn decode(json: &[u8]) -> Result<Self, UnreadableRecord> {
        let stored: Stored<Self> = serde_json::from_slice(json)?;
        match stored.version {
            FORMAT_VERSION => Ok(stored.record),
            other => Err(UnreadableRecord::Version(other)),
        }
    }
}

/// A request, as far as it matters to its route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It may change something, so it is sent only once.
    Write,
    /// It renews a session or updates a TTL check. It may be sent again, and the archive need not have it: a restored
    /// session starts with a whole TTL, and a check's status is imported at the switch.
    Renewal,
    /// It must see all acknowledged writes.
    Read,
    /// Its result may be out of date.
    StaleRead,
}

/// Who answers a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The machine's Consul client.
    Consul,
    /// The client agent that follows the standby.
    Curia,
}

/// What a standby is to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing, except to send its report.
    Stay,
    /// Waits until it [is drained](Standby::is_drained), imports Consul's directory, stores its
    /// [answer](Standby::answer) and [adopts](Standby::adopt) it. A rehearsal only reads the directory.
    Prepare,
    /// The attempt was aborted: stores its record, and observes the attempt again.
    Release,
    /// Imports once more, and stores and adopts the record [`Standby::switched`].
    Switch {
        /// Whether it has taken part in the attempt. If not, it drains first.
        is_prepared: bool,
    },
    /// It holds for another cluster than the one that has answered, and goes on holding.
    OtherCluster,
}

/// The state of a standby.
#[derive(Debug)]
pub struct Standby {
    record: Record,
    /// Whether it holds requests although its record does not say so.
    is_draining: bool,
    /// The writes that Consul has not answered yet.
    writes: usize,
    /// Whether it holds requests because the fleet may have switched while it was down.
    is_starting: bool,
    has_seen_switch: bool,
    /// Until when renewals pass during a hold.
    confirmed_until: Duration,
}

impl Standby {
    /// A standby that starts with its stored record. It holds until it has [observed](Self::observe) an attempt, or
    /// [gives that up](Self::start_alone).
    pub fn new(record: Record) -> Self {
        Self {
            record,
            is_draining: false,
            writes: 0,
            is_starting: true,
            has_seen_switch: false,
            confirmed_until: Duration::ZERO,
        }
    }

    /// Its record, whose report is to be sent to the cluster.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Whether it still waits for curia's first answer.
    pub fn is_starting(&self) -> bool {
        self.is_starting
    }

    /// Goes on by its record, because curia's servers are out of reach.
    pub fn start_alone(&mut self) {
        self.is_starting = false;
    }

    /// Whether it holds writes.
    pub fn holds(&self) -> bool {
        match self.record.stand {
            Stand::Passing => self.is_starting || self.is_draining,
            Stand::Holding => true,
            Stand::Switched => false,
        }
    }

    /// Where a request goes at `now`, by a monotonic clock; `None` if it is held. A read is sent again whenever its
    /// route changes.
    pub fn route(&self, kind: Kind, now: Duration) -> Option<Route> {
        let passes = match kind {
            _ if self.record.stand == Stand::Switched => return Some(Route::Curia),
            _ if !self.holds() => true,
            Kind::Write | Kind::Read => false,
            Kind::Renewal => now < self.confirmed_until && !self.has_seen_switch,
            // The fence follows the decision. A standby that has missed the attempt may never complete its import.
            Kind::StaleRead => !(self.has_seen_switch && self.record.stand == Stand::Holding),
        };
        passes.then_some(Route::Consul)
    }

    /// Whether a read or a renewal is sent again instead of getting the answer that Consul has given at `now`.
    /// The import may have missed a late renewal, and the fence may have caused a failure.
    pub fn repeats(&self, kind: Kind, has_failed: bool, now: Duration) -> bool {
        self.route(kind, now) != Some(Route::Consul) || has_failed && self.holds()
    }

    /// Takes the result of a consistent read of the attempt that was sent at `asked_at`. Returns whether it confirms
    /// that the fleet has not switched.
    pub fn confirm(&mut self, cluster: &str, attempt: &Attempt, asked_at: Duration) -> bool {
        let confirms = self.record.cluster == cluster && attempt.phase != Phase::Switched;
        if confirms {
            self.confirmed_until = asked_at + CONFIRMATION_LASTS;
        }
        confirms
    }

    /// Counts a write that goes to Consul.
    pub fn write_sent(&mut self) {
        self.writes += 1;
    }

    /// That write was answered, or its client will get no answer.
    pub fn write_ended(&mut self) {
        self.writes -= 1;
    }

    /// Whether Consul will acknowledge no further write.
    pub fn is_drained(&self) -> bool {
        self.holds() && self.writes == 0
    }

    /// Takes the last attempt of a cluster, which may be out of date.
    pub fn observe(&mut self, cluster: &str, attempt: &Attempt) -> Step {
        self.is_starting = false;
        let record = &mut self.record;
        let is_holding = record.stand == Stand::Holding;
        if record.cluster != cluster {
            if is_holding {
                return Step::OtherCluster;
            }
            cluster.clone_into(&mut record.cluster);
            record.report.attempt = 0;
        }
        let answered = record.report.attempt;
        let is_over = attempt.number > answered
            || (attempt.number, attempt.phase) == (answered, Phase::Aborted);
        match attempt.phase {
            Phase::Switched => {
                (self.is_draining, self.has_seen_switch) = (true, true);
                let is_prepared = is_holding && attempt.number == answered;
                Step::Switch { is_prepared }
            }
            _ if is_holding && is_over => {
                record.stand = Stand::Passing;
                Step::Release
            }
            Phase::Open if attempt.number > answered => {
                self.is_draining = !attempt.is_rehearsal;
                record.timeout_ms = attempt.timeout_ms;
                Step::Prepare
            }
            Phase::Open | Phase::Aborted => Step::Stay,
        }
    }

    /// The record that answers an attempt with `report`.
    ///
    /// # Panics
    /// If the report confirms a hold while a write is under way.
    pub fn answer(&self, attempt: &Attempt, mut report: Report) -> Record {
        report.attempt = attempt.number;
        let holds = report.problem.is_empty() && !attempt.is_rehearsal;
        assert!(!holds || self.is_drained(), "a write is under way");
        let stand = if holds {
            Stand::Holding
        } else {
            Stand::Passing
        };
        Record {
            stand,
            report,
            ..self.record.clone()
        }
    }

    /// The record after the switch.
    pub fn switched(&self) -> Record {
        Record {
            stand: Stand::Switched,
            ..self.record.clone()
        }
    }

    /// Acts on a record, which must be durable unless it is [`Stand::Passing`].
    pub fn adopt(&mut self, record: Record) {
        (self.record, self.is_draining) = (record, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_record_holds_until_its_own_cluster_has_decided() {
        let golden = include_str!("../golden/standby.json").trim_end();
        let record = Record::decode(golden.as_bytes()).unwrap();
        assert_eq!(record.encode(), golden.as_bytes());
        assert!(Record::decode(golden.replace(r#"n":1"#, r#"n":2"#).as_bytes()).is_err());

        let (cluster, mut standby) = (record.cluster.clone(), Standby::new(record));
        let aborted = |number| Attempt {
            number,
            ..Attempt::default()
        };
        assert_eq!(standby.observe("other", &aborted(9)), Step::OtherCluster);
        assert_eq!(standby.observe(&cluster, &aborted(2)), Step::Stay);
        assert_eq!(routes(&standby, 0), "--- C");
        assert_eq!(standby.observe(&cluster, &aborted(3)), Step::Release);
        assert_eq!(routes(&standby, 0), "CCC C");
    }

    /// The routes of a write, a renewal, a read and a stale read: `C` for Consul, `c` for curia, `-` for none.
    fn routes(standby: &Standby, now_ms: u64) -> String {
        let letter = |kind| match standby.route(kind, Duration::from_millis(now_ms)) {
            Some(Route::Consul) => 'C',
            Some(Route::Curia) => 'c',
            None => '-',
        };
        let [write, renewal, read, stale] =
            [Kind::Write, Kind::Renewal, Kind::Read, Kind::StaleRead].map(letter);
        format!("{write}{renewal}{read} {stale}")
    }

    fn attempt(phase: Phase) -> Attempt {
        Attempt {
            number: 1,
            phase,
            ..Attempt::default()
        }
    }

    #[test]
    fn a_standby_that_starts_asks_curia_before_it_passes_a_write() {
        let [mut alone, mut early, mut late] = [(); 3].map(|()| Standby::new(Record::default()));
        assert_eq!(routes(&alone, 0), "--- C");
        alone.start_alone();
        assert_eq!(routes(&alone, 0), "CCC C");
        early.observe("c", &Attempt::default());
        assert_eq!(routes(&early, 0), "CCC C");
        late.observe("c", &attempt(Phase::Switched));
        late.start_alone();
        assert_eq!(routes(&late, 0), "--- C");
    }

    #[test]
    fn renewals_pass_only_while_a_confirmation_lasts_and_no_switch_is_seen() {
        let (mut standby, open) = (Standby::new(Record::default()), attempt(Phase::Open));
        let ms = Duration::from_millis;
        assert_eq!(standby.observe("c", &open), Step::Prepare);
        standby.adopt(standby.answer(&open, Report::default()));
        assert!(!standby.confirm("other", &open, ms(100)));
        assert!(!standby.confirm("c", &attempt(Phase::Switched), ms(100)));
        assert_eq!(routes(&standby, 100), "--- C");

        assert!(standby.confirm("c", &open, ms(100)));
        let last_ms = 99 + CONFIRMATION_LASTS.as_millis() as u64;
        assert_eq!(routes(&standby, last_ms), "-C- C");
        assert_eq!(routes(&standby, last_ms + 1), "--- C");
        assert!(!standby.repeats(Kind::Renewal, false, ms(last_ms)));
        assert!(standby.repeats(Kind::Renewal, true, ms(last_ms)));
        assert!(standby.repeats(Kind::Renewal, false, ms(last_ms + 1)));

        standby.observe("c", &attempt(Phase::Switched));
        standby.confirm("c", &open, ms(200));
        assert_eq!(routes(&standby, 200), "--- -");
        standby.adopt(standby.switched());
        assert_eq!(routes(&standby, 200), "ccc c");
    }
}
