//! The table of fuzz targets.

mod agent_files;
mod archives;
mod auto_encrypt;
mod bodies;
mod certificates;
mod config;
mod consul_agent;
mod cursors;
mod dns;
mod filters;
mod frames;
mod http_bodies;
mod http_lines;
mod http_requests;
mod join_output;
mod key_challenge;
mod level_4;
mod link_frames;
mod log_bytes;
mod log_lives;
mod logins;
mod machine;
mod membership;
mod messages;
mod pages;
mod rules;
mod rules_text;
mod session;
mod snapshot;

/// Something that reads bytes, and what must hold whatever they are.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name, and that of its corpus's folder.
    pub name: &'static str,
    /// Longest input worth trying, bytes.
    pub input_bytes_max: usize,
    /// Takes an input; panics if something is wrong.
    pub run: fn(&[u8]),
}

/// Every target.
pub const TARGETS: [Target; 29] = [
    target("frames", 2048, frames::run),
    target("messages", 2048, messages::run),
    target("link_frames", 1024, link_frames::run),
    target("bodies", 1024, bodies::run),
    target("machine", 4096, machine::run),
    target("log_lives", 512, log_lives::run),
    target("log_bytes", 1024, log_bytes::run),
    target("snapshot", 1024, snapshot::run),
    target("http_lines", 512, http_lines::run),
    target("http_bodies", 2048, http_bodies::run),
    target("http_requests", 2048, http_requests::run),
    target("filters", 512, filters::run),
    target("rules_text", 16384, rules_text::run),
    target("rules", 256, rules::run),
    target("config", 2048, config::run),
    target("cursors", 1024, cursors::run),
    target("session", 1024, session::run),
    target("agent_files", 2048, agent_files::run),
    target("archives", 1024, archives::run),
    target("logins", 2048, logins::run),
    target("level_4", 2048, level_4::run),
    target("dns", 512, dns::run),
    target("key_challenge", 256, key_challenge::run),
    target("membership", 1024, membership::run),
    target("certificates", 4096, certificates::run),
    target("auto_encrypt", 1024, auto_encrypt::run),
    target("pages", 256, pages::run),
    target("consul_agent", 2048, consul_agent::run),
    target("join_output", 256, join_output::run),
];

const fn target(name: &'static str, input_bytes_max: usize, run: fn(&[u8])) -> Target {
    Target {
        name,
        input_bytes_max,
        run,
    }
}

/// The target of this name.
pub fn find(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
