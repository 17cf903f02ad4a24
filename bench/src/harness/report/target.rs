//! The bound that a figure should keep. A missed target is reported, and does not fail the run.

use std::fmt;

use serde::Serialize;

use super::table::DASH;

/// The bound of one figure. It displays as `≤ 2`.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// An upper bound.
    AtMost(f64),
    /// A lower bound.
    AtLeast(f64),
    /// The figure only explains others.
    None,
}

impl Target {
    /// Whether `value` was measured and is within the bound, if there is one.
    pub fn is_met(self, value: Option<f64>) -> Option<bool> {
        match self {
            Self::AtMost(bound) => Some(value.is_some_and(|value| value <= bound)),
            Self::AtLeast(bound) => Some(value.is_some_and(|value| value >= bound)),
            Self::None => None,
        }
    }

    /// The same as a table cell.
    pub fn verdict(self, value: Option<f64>) -> &'static str {
        let is_met = self.is_met(value);
        is_met.map_or(DASH, |is_met| if is_met { "yes" } else { "NO" })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(bound) => write!(f, "≤ {bound}"),
            Self::AtLeast(bound) => write!(f, "≥ {bound}"),
            Self::None => f.write_str(DASH),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_met_only_by_a_measured_value_within_its_bound() {
        for (value, target, met) in [
            (Some(50.0), Target::AtMost(50.0), "yes"),
            (Some(50.1), Target::AtMost(50.0), "NO"),
            (None, Target::AtMost(50.0), "NO"),
            (Some(95.0), Target::AtLeast(95.0), "yes"),
            (Some(94.0), Target::AtLeast(95.0), "NO"),
            (Some(1.0), Target::None, DASH),
        ] {
            assert_eq!(target.verdict(value), met, "{value:?} {target}");
        }
    }
}
