//! The settings that a running agent does not apply, for `curia status`.

use curia_collections::Collect;

/// Most names that are reported. The log has all.
const NAMES_MAX: usize = 16;

/// The names of these settings, by cause.
#[derive(Default)]
pub struct IgnoredSettings {
    /// Those that the last reading of the configuration could not use.
    pub unusable: Vec<String>,
    /// Those that it has found changed, and that no reload can apply.
    pub awaiting_restart: Vec<&'static str>,
    /// The configured ports that could not be opened at the start.
    pub closed_ports: Vec<&'static str>,
}

impl IgnoredSettings {
    /// The names, in alphabetical order.
    pub fn names(&self) -> Vec<String> {
        let mut names = self.unusable.iter().map(String::as_str).collect_set();
        names.extend(self.awaiting_restart.iter().chain(&self.closed_ports));
        names
            .into_iter()
            .take(NAMES_MAX)
            .map(str::to_owned)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_bounded() {
        let unusable = Vec::from_iter((0..=NAMES_MAX).map(|it| it.to_string()));
        let ignored = IgnoredSettings {
            unusable,
            ..IgnoredSettings::default()
        };
        assert_eq!(ignored.names().len(), NAMES_MAX);
    }
}
