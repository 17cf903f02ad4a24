//! The reload rules, which split a new configuration into changes that apply at once and changes that need a restart.
//!
//! As in Consul, these are reloadable: the log level, limits, compaction, metadata and tokens, services
//! and checks, watches, config entries, telemetry filters and certificates. So is the audit log. The rest is fixed at startup, and a change
//! to it is reported until the server restarts. Each [setting](crate::setting) names its rule.

use crate::{AgentConfig, setting::Section};

/// A change takes effect at once.
pub(crate) const APPLIED: Reload = Reload::new(Effect::Applied);
/// A change waits for a restart.
pub(crate) const RESTART: Reload = Reload::new(Effect::Restart);
/// As [`RESTART`], and the reload fails, because the setting decides who reaches the agent.
pub(crate) const PROTECTION: Reload = Reload::new(Effect::Protection);
/// As [`RESTART`], but the setting only forms or finds a cluster, so a running agent lacks nothing.
pub(crate) const FORMATION: Reload = Reload::new(Effect::Formation);

#[derive(Clone, Copy)]
enum Effect {
    Applied,
    Restart,
    Protection,
    Formation,
}

/// What a reload does with a changed setting, and the name by which it reports the change.
#[derive(Clone, Copy)]
pub(crate) struct Reload {
    effect: Effect,
    name: Option<&'static str>,
}

impl Reload {
    const fn new(effect: Effect) -> Self {
        Self { effect, name: None }
    }

    /// The rule with a name other than the setting's key. Settings that share a name are reported once.
    pub(crate) const fn named(self, name: &'static str) -> Self {
        Self {
            name: Some(name),
            ..self
        }
    }

    pub(crate) fn or_named(self, key: Option<&'static str>) -> Self {
        let name = self.name.or(key);
        self.named(name.expect("a field without a key has a named rule"))
    }
}

/// Keys of a new configuration that differ from the one in force, in the order of their declarations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Those that take effect at once.
    pub applied: Vec<&'static str>,
    /// Those that wait for a restart.
    pub restart: Vec<&'static str>,
    /// Those of them that a running agent fails to follow.
    pending: Vec<&'static str>,
    /// Those of them that decide who reaches the agent: ACLs, TLS, the cluster key and the listeners.
    protections: Vec<&'static str>,
}

impl Changes {
    /// Nothing differs.
    pub fn is_empty(&self) -> bool {
        self.applied.is_empty() && self.restart.is_empty()
    }

    /// Records the change of a setting with this rule, and returns whether it takes effect now.
    pub(crate) fn record(&mut self, rule: Reload) -> bool {
        let name = rule.name.expect("the rule has a name");
        let lists = match rule.effect {
            Effect::Applied => vec![&mut self.applied],
            Effect::Formation => vec![&mut self.restart],
            Effect::Restart => vec![&mut self.restart, &mut self.pending],
            Effect::Protection => vec![&mut self.restart, &mut self.pending, &mut self.protections],
        };
        for list in lists {
            if !list.contains(&name) {
                list.push(name);
            }
        }
        matches!(rule.effect, Effect::Applied)
    }
}

impl AgentConfig {
    /// The keys of `new` that a running agent fails to follow until it restarts.
    ///
    /// Keys that only form or find a cluster are left out, because they have done their work.
    pub fn awaiting_restart(&self, new: &Self) -> Vec<&'static str> {
        self.clone().reload(new.clone()).pending
    }

    /// Those of them for which a reload fails, because the operator would rely on a protection that is not in force.
    pub fn protections_awaiting_restart(&self, new: &Self) -> Vec<&'static str> {
        let mut keys = self.clone().reload(new.clone()).protections;
        keys.extend((self.wan.port != new.wan.port).then_some("ports.serf_wan"));
        keys
    }

    /// Takes over from `new` what can change while the server runs, and says what differed.
    pub fn reload(&mut self, new: Self) -> Changes {
        let mut changes = Changes::default();
        self.take_over(&new, &mut changes);
        changes
    }
}

/// The file in the data directory with the result of the last reload by SIGHUP: a line that differs each time, and then
/// the error, if there is one.
pub const RESULT_FILE: &str = "last-reload";

/// Reads the command line's files again. The error is for the operator.
pub type Source = Box<dyn Fn() -> Result<AgentConfig, String> + Send + Sync>;

/// A configuration that is in force until a later one is.
#[derive(Clone, Debug)]
pub struct InForce {
    /// How many were in force before.
    pub generation: u64,
    /// What it says.
    pub config: AgentConfig,
}
