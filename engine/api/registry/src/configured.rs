//! The services and checks that a configuration registers.

use curia_config::{AgentConfig, options::OutputOptions};
use curia_definitions::registration::{CheckDefinition, ServiceDefinition, add_default_addresses};

/// What configuration files say is to be registered.
#[derive(Debug, Default)]
pub struct Configured {
    /// Services with their checks.
    pub services: Vec<ServiceDefinition>,
    /// Checks of the node, or of services that are registered otherwise.
    pub checks: Vec<CheckDefinition>,
    /// What becomes of the outputs of all checks.
    pub outputs: OutputOptions,
}

impl Configured {
    /// The definitions of `config`, with the tagged addresses that follow from each service's address.
    pub fn of(config: &AgentConfig) -> Self {
        let mut services = config.services.clone();
        services.iter_mut().for_each(add_default_addresses);
        Self {
            services,
            checks: config.checks.clone(),
            outputs: config.outputs,
        }
    }
}
