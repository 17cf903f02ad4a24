//! The outcomes of a client's call, common to both protocols.
//!
//! A call that never had a connection to a server did not take effect. A call that was sent but not
//! answered may have taken effect, or may do so later. A response that no server should give is
//! recorded and fails the run.

use crate::verify::checker::Answer;

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// It was decided.
    Answer(Answer),
    /// It was promised that nothing happened, or nobody was asked.
    Refused,
    /// Nobody knows.
    Unknown,
    /// No server should say this.
    Odd(String),
}
