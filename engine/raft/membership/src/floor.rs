//! The oldest release whose agents this one works with, and the refusal of older ones.
//!
//! A server's greeting has the feature level of its build, whatever level it holds. A client agent names its version in
//! its heartbeat stream, and a server of another datacenter in its probes.

use crate::Greeting;

/// The major and the minor version of the oldest peer.
const RELEASE: (u32, u32) = (0, 10);
/// The feature level that its build knows, and no earlier one.
const LEVEL: u32 = 10;

/// The length of the shortest version, bytes. So much of any version decides [`check_version`].
pub const VERSION_BYTES_MIN: usize = "1.0.0".len();

/// The refusal of an agent below the floor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{who} {cause}, and is too old for this agent; upgrade to {}.{} first", RELEASE.0, RELEASE.1)]
pub struct TooOld {
    who: String,
    cause: String,
}

/// Refuses the agent `who` unless its `version` is that of the oldest peer, or a later one.
///
/// # Errors
/// The refusal, with the remedy.
pub fn check_version(who: &str, version: &str) -> Result<(), TooOld> {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    match numbers.next().flatten().zip(numbers.next().flatten()) {
        Some(release) if release >= RELEASE => Ok(()),
        Some((major, minor)) => Err(refusal(who, format!("runs curia {major}.{minor}"))),
        None => Err(refusal(
            who,
            "does not name its version of curia".to_owned(),
        )),
    }
}

/// Refuses the sender of a server's greeting if its build knows a lower feature level than the oldest peer.
///
/// # Errors
/// The refusal, with the remedy.
pub fn check_greeting(greeting: &Greeting) -> Result<(), TooOld> {
    let level = greeting.feature_level();
    if level >= LEVEL {
        return Ok(());
    }
    let hello = &greeting.hello;
    let who = format!("server {} at {}", hello.name, hello.address);
    Err(refusal(&who, format!("knows only feature level {level}")))
}

fn refusal(who: &str, cause: String) -> TooOld {
    let who = who.to_owned();
    TooOld { who, cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_compared_by_its_numbers_and_its_start_decides() {
        for (version, is_accepted) in [
            ("0.10.0", true),
            ("0.10.1-rc.1", true),
            ("0.100.0", true),
            ("1.0.0", true),
            ("10.2.0", true),
            ("0.9.12", false),
            ("0.1.0", false),
            ("", false),
            ("9", false),
            ("0.x.0", false),
            ("-1.9.0", false),
        ] {
            let start = version.get(..VERSION_BYTES_MIN).unwrap_or(version);
            for text in [version, start] {
                let refusal = check_version("a", text).err().map(|why| why.to_string());
                assert_eq!(refusal.is_none(), is_accepted, "{text}");
                assert!(refusal.is_none_or(|why| why.ends_with("upgrade to 0.10 first")));
            }
        }
        assert_eq!(check_version("a", env!("CARGO_PKG_VERSION")), Ok(()));
    }
}
