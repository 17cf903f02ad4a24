//! Reads and writes the JSON files of a folder. An error names the field, and never its value, which may be a secret.

use regex::Regex;
use serde::{Serialize, de::DeserializeOwned};

pub(super) fn text_of(document: &impl Serialize) -> String {
    serde_json::to_string_pretty(document).expect("a document is plain data") + "\n"
}

pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let last_match = |pattern: &str, text: &str| {
        let pattern = Regex::new(pattern).expect("a valid pattern");
        pattern
            .captures_iter(text)
            .last()
            .map(|it| it[1].to_owned())
    };
    serde_json::from_str(text).map_err(|error| {
        if !error.is_data() {
            return error.to_string();
        }
        let line = error.line();
        // serde names a missing, unknown or repeated field, but only quotes a wrong value.
        let what = last_match(r"^(\w+ field `[^`]*`)", &error.to_string()).unwrap_or_else(|| {
            let lines_before = text.split_inclusive('\n').take(line.saturating_sub(1));
            let end = lines_before.map(str::len).sum::<usize>() + error.column();
            let field = last_match(r#""([\w-]+)"\s*:"#, text.get(..end).unwrap_or(text));
            format!("wrong value of `{}`", field.unwrap_or_default())
        });
        format!("{what} at line {line}")
    })
}

#[cfg(test)]
mod tests {
    use super::{super::plan::Plan, *};

    #[test]
    fn an_error_names_the_field_and_not_the_value() {
        let golden = include_str!("../../../golden/cluster-1.json");
        for (right, wrong, error) in [
            ("10.0.0.1", "s3cret", "wrong value of `address` at line 12"),
            ("running", "s3cret", "wrong value of `phase` at line 6"),
            ("shards", "shard", "unknown field `shard` at line 4"),
            ("\"shards\": 1,", "", "missing field `shards` at line 55"),
        ] {
            assert_eq!(
                parse::<Plan>(&golden.replace(right, wrong)).err().unwrap(),
                error
            );
        }
    }
}
