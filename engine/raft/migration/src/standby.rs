//! Where a standby sends each request, and what it does about an attempt.
//!
//! ```text
//!   Passing ──open──► draining ──record is durable──► Holding ──switched──► Switched
//!      ▲                 │ a problem                     │ aborted
//!      └─────────────────┴───────────────────────────────┘
//! ```
//!
//! Invariant: once its record says `Holding`, a standby sends no write until it has seen the decision.

use serde::{Deserialize, Serialize};

use crate::{Attempt, Phase, Report};

/// The file of the [`Record`] in the data directory.
pub const RECORD_FILE: &str = "standby.json";
const FORMAT_VERSION: u32 = 1;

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

impl Record {
    /// The content of [`RECORD_FILE`].
    pub fn encode(&self) -> Vec<u8> {
        let (version, record) = (FORMAT_VERSION, self);
        serde_json::to_vec(&Stored { version, record }).expect("plain data")
    }

    /// Decodes that file.
    pub fn decode(json: &[u8]) -> Result<Self, String> {
        let stored: Stored<Self> = serde_json::from_slice(json).map_err(|it| it.to_string())?;
        match stored.version {
            FORMAT_VERSION => Ok(stored.record),
            other => Err(format!("its version {other} is unknown")),
        }
    }
}

/// A request, as far as it matters to its route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It may change something, so it is sent only once.
    Write,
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
    /// Completes the data directory, and stores and adopts the record [`Standby::switched`].
    Switch {
        /// Whether it has taken part in the attempt. If not, it drains and imports first.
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
}

impl Standby {
    /// A standby that starts with its stored record.
    pub fn new(record: Record) -> Self {
        Self {
            record,
            is_draining: false,
            writes: 0,
        }
    }

    /// Its record, whose report is to be sent to the cluster.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Where a request goes now; `None` if it is held. A read is sent again whenever its route changes.
    pub fn route(&self, kind: Kind) -> Option<Route> {
        let holds = self.is_draining || self.record.stand == Stand::Holding;
        match self.record.stand {
            Stand::Switched => Some(Route::Curia),
            _ => (!holds || kind == Kind::StaleRead).then_some(Route::Consul),
        }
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
        self.route(Kind::Write).is_none() && self.writes == 0
    }

    /// Takes the last attempt of a cluster, which may be out of date.
    pub fn observe(&mut self, cluster: &str, attempt: &Attempt) -> Step {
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
                self.is_draining = true;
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
        let routes = [Kind::Write, Kind::Read, Kind::StaleRead].map(|it| standby.route(it));
        assert_eq!(routes, [None, None, Some(Route::Consul)]);
        assert_eq!(standby.observe(&cluster, &aborted(3)), Step::Release);
        assert_eq!(standby.route(Kind::Write), Some(Route::Consul));
    }
}
