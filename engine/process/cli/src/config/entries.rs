//! Parses the config entries listed in `config_entries.bootstrap`.

use curia_definitions::config_entry::read;
use curia_state::records::ConfigEntry;
use serde_json::Value;

use super::{
    definitions::Findings,
    layer::{Layer, Sourced},
};

/// Reads all of them, as a request's.
pub(super) fn entries(layer: &Layer, out: &mut Findings) -> Vec<ConfigEntry> {
    let mut found = Vec::new();
    for Sourced { value, origin } in &layer.entries {
        let entry = match value {
            Value::Object(fields) => read(fields.clone()).map_err(|error| error.to_string()),
            other => Err(format!("must be an object, not {other}")),
        };
        match entry {
            Ok(entry) => found.push(entry),
            Err(why) => out.error(format!("{origin}: {why}")),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_slip_in_an_entry_is_named_by_its_place() {
        let mut layer = Layer::default();
        let bootstrap = json!([{"kind": "mesh"}, {"kind": "mesh", "tsl": {}}, {"name": "web"}, 5]);
        let file = json!({"config_entries": {"bootstrap": bootstrap}});
        layer.set_all(file, &|key| format!("a.json: {key}"));
        let mut out = Findings::default();
        let found = entries(&layer, &mut out);
        assert_eq!((found.len(), &*found[0].name), (1, "mesh"));
        let errors: Vec<&str> = out.errors.iter().map(|error| &*error.0).collect();
        let at = "a.json: config_entries.bootstrap";
        assert_eq!(
            errors,
            [
                format!("{at}[1]: 1 error occurred:\n\t* invalid config key \"tsl\""),
                format!("{at}[2]: Payload does not contain a kind/Kind key at the top level"),
                format!("{at}[3]: must be an object, not 5"),
            ]
        );
    }
}
