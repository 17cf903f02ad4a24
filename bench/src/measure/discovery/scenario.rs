//! The scenarios of the discovery benchmark: what each reads, and what a correct answer holds.

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use super::catalog::{CANARY_EVERY, CANARY_FILTER, LARGE, NAME_PREFIX, NAMES, WATCHED};

/// One kind of read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// `health/service/NAME?passing` of 1,000 instances, unchanged between reads.
    Health,
    /// The same, with a change of the service before every read.
    HealthChanged,
    /// `health` with a filter that keeps one instance in twenty.
    Filter,
    /// The same, with a change of the service before every read.
    FilterChanged,
    /// `catalog/services` with 900 names.
    Services,
    /// Blocking queries on a service of 200 instances, from one change to the last answer.
    Blocking,
}

impl Scenario {
    /// Its name on the command line.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no variant is hidden");
        value.get_name().into()
    }

    /// The path and query that it reads.
    pub fn path(self) -> String {
        let health = |name| format!("/v1/health/service/{name}?passing");
        match self {
            Self::Health | Self::HealthChanged => health(LARGE.name),
            Self::Filter | Self::FilterChanged => {
                format!("{}&filter={CANARY_FILTER}", health(LARGE.name))
            }
            Self::Services => "/v1/catalog/services".into(),
            Self::Blocking => health(WATCHED.name),
        }
    }

    /// Checks that `body` lists as many instances, each with two checks, or names as the catalog has.
    pub fn check(self, body: &[u8]) -> Result<(), String> {
        let answer: Value = serde_json::from_slice(body).map_err(|e| format!("not JSON: {e}"))?;
        let complete = |entry: &&Value| entry["Checks"].as_array().is_some_and(|c| c.len() == 2);
        let ours = |name: &&String| name.starts_with(NAME_PREFIX);
        let found = match &answer {
            Value::Array(entries) => entries.iter().filter(complete).count(),
            Value::Object(names) => names.keys().filter(ours).count(),
            _ => 0,
        };
        let expected = match self {
            Self::Health | Self::HealthChanged => LARGE.instances,
            Self::Filter | Self::FilterChanged => LARGE.instances / CANARY_EVERY,
            Self::Services => NAMES,
            Self::Blocking => WATCHED.instances,
        };
        match found == expected {
            true => Ok(()),
            false => Err(format!("{found} complete entries, expected {expected}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_answer_with_other_entries_than_the_catalog_has_is_refused() {
        let check = |entry: Value, count| {
            Scenario::Filter.check(Value::Array(vec![entry; count]).to_string().as_bytes())
        };
        assert_eq!(check(json!({"Checks": [1, 2]}), 50), Ok(()));
        assert!(check(json!({"Checks": [1, 2]}), 1000).is_err());
        assert!(check(json!({"Checks": [1]}), 50).is_err());
        let error = Scenario::Services.check(br#"{"consul":[],"svc-web":[]}"#);
        assert_eq!(error.unwrap_err(), "1 complete entries, expected 900");
    }
}
