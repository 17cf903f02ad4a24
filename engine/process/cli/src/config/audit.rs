//! Validates the `audit` block.

use std::{collections::BTreeMap, time::Duration};

use curia_config::{audit::AuditOptions, log_file::Mode, options::LogFileOptions};
use curia_definitions::fields::Fields;
use serde_json::Value;

use super::{
    definitions::Findings,
    layer::{Layer, Sourced},
};

/// The keys of a sink that have only one valid value.
const FIXED: [(&str, &str); 3] = [
    ("type", "file"),
    ("format", "json"),
    ("delivery_guarantee", "best-effort"),
];
/// For a sink without a limit of size or age, as in Consul's `log_rotate_duration`.
const AGE_DEFAULT: Duration = Duration::from_secs(24 * 3600);

pub(super) fn audit(layer: &Layer, out: &mut Findings) -> Option<AuditOptions> {
    let mut sinks = BTreeMap::new();
    for Sourced { value, origin } in &layer.audit_sinks {
        match value.as_object() {
            Some(named) => sinks.extend(
                named
                    .iter()
                    .map(|(name, sink)| (name, (sink, format!("{origin}.{name}")))),
            ),
            None => out.error(format!("{origin}: must be an object of named sinks")),
        }
    }
    let mut chosen = None;
    for (value, at) in sinks.into_values() {
        match chosen {
            None => chosen = out.read_object(value, &at, sink),
            Some(_) => out.error(format!("{at}: there can be only one sink")),
        }
    }
    layer
        .flag("audit.enabled")
        .filter(|enabled| enabled.value)?;
    Some(AuditOptions {
        writes_only: layer.is_on("audit.writes_only"),
        omit_renewals: layer.is_on("audit.omit_renewals"),
        omit_starts: layer.is_on("audit.omit_starts"),
        ..chosen.unwrap_or_default()
    })
}

/// The options of one sink; `None` if it has no path.
fn sink(fields: &Fields<'_>) -> Option<AuditOptions> {
    for (key, only) in FIXED {
        if fields.optional_text(key).is_some_and(|it| it != only) {
            fields.error(key, &format!("must be {only:?}"));
        }
    }
    let path = fields
        .optional_text("path")
        .filter(|it| !it.is_empty() && !it.ends_with('/'));
    if path.is_none() {
        fields.error("path", "must name a file");
    }
    let octal = |it: &Value| {
        u32::from_str_radix(it.as_str()?, 8)
            .ok()
            .filter(|mode| *mode <= 0o777)
    };
    let mode = fields.read("mode", "permissions such as \"0600\"", octal);
    let bytes = fields.read("rotate_bytes", "a number of bytes", Value::as_u64);
    let age = fields.optional_duration("rotate_duration");
    let older = fields.read("rotate_max_files", "a whole number", Value::as_i64);
    fields.close(&[]);
    let bytes_max = bytes.filter(|it| *it > 0);
    // A rotation that was not asked for would use up `rotate_max_files`.
    let age_default = bytes_max.map_or(AGE_DEFAULT, |_| Duration::MAX);
    Some(AuditOptions {
        file: LogFileOptions {
            path: path?.into(),
            bytes_max,
            age_max: age.filter(|it| !it.is_zero()).unwrap_or(age_default),
            older_max: older.filter(|it| *it != 0).map(|it| it.max(0) as usize),
        },
        is_in_data_dir: false,
        mode: mode.map_or(AuditOptions::default().mode, Mode::Exact),
        ..AuditOptions::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (Option<AuditOptions>, Vec<String>) {
        let mut layer = Layer::default();
        layer.set_all(super::super::parse_hcl(text).unwrap(), &str::to_owned);
        let mut out = Findings::default();
        let options = audit(&layer, &mut out);
        let errors = layer.errors.into_iter().chain(out.errors);
        (options, errors.map(|error| error.0).collect())
    }

    #[test]
    fn a_block_of_consul_is_read() {
        let text = r#"audit {
            enabled = true
            writes_only = true
            sink "main" {
                type = "file", format = "json", delivery_guarantee = "best-effort"
                path = "logs/a.json", mode = "0640"
                rotate_duration = "1h", rotate_bytes = 1000, rotate_max_files = 5
            }
        }"#;
        let expected = AuditOptions {
            writes_only: true,
            omit_renewals: false,
            omit_starts: false,
            file: LogFileOptions {
                path: "logs/a.json".into(),
                bytes_max: Some(1000),
                age_max: Duration::from_secs(3600),
                older_max: Some(5),
            },
            is_in_data_dir: false,
            mode: Mode::Exact(0o640),
        };
        assert_eq!(read(text), (Some(expected), Vec::new()));
        let by_size = text.replace(r#"rotate_duration = "1h","#, "");
        let age_max = |text: &str| read(text).0.unwrap().file.age_max;
        assert_eq!(age_max(&by_size), Duration::MAX);
        assert_eq!(age_max(&by_size.replace("1000", "0")), AGE_DEFAULT);
        assert_eq!(
            read(&text.replace("enabled = true", "")),
            (None, Vec::new())
        );
        assert_eq!(
            read("audit { enabled = true }"),
            (Some(AuditOptions::default()), Vec::new())
        );
    }

    #[test]
    fn every_mistake_is_an_error() {
        let sink = |keys: &str| format!(r#"audit {{ sink "s" {{ {keys} }} }}"#);
        for (text, why) in [
            ("audit = 7".to_owned(), "must be an object"),
            (r#"audit { enabled = "yes" }"#.to_owned(), "true or false"),
            (
                "audit { enable = true }".to_owned(),
                "did you mean audit.enabled",
            ),
            (
                "audit { enabled = true sink = 1 }".to_owned(),
                "named sinks",
            ),
            (sink("rotate_bytes = 1"), "path: must name a file"),
            (
                sink(r#"path = "a" type = "socket""#),
                r#"type: must be "file""#,
            ),
            (sink(r#"path = "a" mode = "rw""#), "mode: must be"),
            (
                sink(r#"path = "a" rotate_byte = 1"#),
                "did you mean rotate_bytes",
            ),
            (
                sink(r#"path = "a" } sink "t" { path = "b""#),
                "only one sink",
            ),
        ] {
            let errors = read(&text).1.join("\n");
            assert!(errors.contains(why), "{text}: {errors}");
        }
    }
}
