//! Checks that a revoked token never works again at an agent that has refused it.
//!
//! One worker creates and deletes tokens. One for each agent uses them, a request at a time, on routes that the
//! agent answers itself, forwards, or caches. An agent may learn of a deletion late, so the rule begins with its own
//! refusal of a token that it had accepted. The rule ends:
//!
//! - with the agent's process, since an agent does not store what it has refused;
//! - with a restore of an archive that may contain the token.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use curia_harness::{Agent, acl};
use serde_json::{Value, json};

use super::{
    fleet::{APPLICATION_POLICY, Fleet},
    restores::Restore,
    workers::Workers,
};
use crate::{
    Error, Result,
    verify::nemesis::{
        endpoints::{Endpoint, Endpoints},
        final_checks::EQUAL_MAX,
        random::Dice,
        servers::Servers,
    },
};

/// The beginning of this checker's violations.
pub const VIOLATION: &str = "a revoked token works again";
const PATHS: [&str; 4] = [
    "/v1/agent/checks",
    "/v1/kv/absent",
    "/v1/kv/absent?stale",
    "/v1/catalog/services?cached",
];
const ISSUE_PACE: Duration = Duration::from_millis(150);
const USE_PACE: Duration = Duration::from_millis(40);
/// Tokens that are valid at a time.
const VALID_TOKENS: usize = 2;
/// Most requests use one of this many newest tokens.
const RECENT_TOKENS: usize = 5;

/// A token whose creation was acknowledged.
#[derive(Clone, Debug)]
pub struct Token {
    accessor: String,
    secret: String,
    /// When its creation was requested.
    requested: Instant,
    /// When it was known to be deleted.
    revoked: Option<Instant>,
}

/// An agent's answer to a request with a token.
#[derive(Clone, Debug)]
pub struct Use {
    /// The position among the issued tokens.
    token: usize,
    /// The agent's name and the number of its start.
    process: (String, u64),
    path: &'static str,
    called: Instant,
    answered: Instant,
    works: bool,
}

#[derive(Clone, Default)]
struct Issued(Arc<Mutex<Vec<Token>>>);

impl Issued {
    fn get(&self) -> MutexGuard<'_, Vec<Token>> {
        self.0.lock().expect("no worker panics")
    }
}

/// The workers of a round.
pub struct Revocations {
    issued: Issued,
    issuer: Workers<()>,
    users: Workers<Use>,
}

impl Revocations {
    /// Starts them.
    pub fn start(endpoints: &Endpoints, seed: u64) -> Self {
        let issued = Issued::default();
        let (all, tokens) = (endpoints.clone(), issued.clone());
        let issuer = move |dice: &mut Dice, _: &mut Vec<()>| {
            issue_or_revoke(dice.one_of(&all.get()), &tokens);
        };
        let users = (0..endpoints.get().len()).map(|at| {
            let (all, tokens) = (endpoints.clone(), issued.clone());
            move |dice: &mut Dice, uses: &mut Vec<Use>| {
                let answer = use_token(&all, at, &tokens, dice);
                uses.extend(answer);
            }
        });
        Self {
            issuer: Workers::start(seed ^ 1, ISSUE_PACE, [issuer]),
            users: Workers::start(seed ^ 2, USE_PACE, users),
            issued,
        }
    }

    /// Stops them, and returns the tokens and their uses.
    pub fn finish(self) -> (Vec<Token>, Vec<Use>) {
        let uses = self.users.finish();
        self.issuer.finish();
        (self.issued.get().clone(), uses)
    }
}

fn issue_or_revoke(through: &Endpoint, issued: &Issued) -> Option<()> {
    let mut http = through.primary();
    http.token = acl::ROOT.into();
    let tokens = issued.get().clone();
    let oldest = tokens.partition_point(|token| token.revoked.is_some());
    if tokens.len() - oldest < VALID_TOKENS {
        let body = json!({"Policies": [{"Name": APPLICATION_POLICY}]});
        let requested = Instant::now();
        let token = http.document("PUT", "/v1/acl/token", &body)?;
        issued.get().push(Token {
            accessor: token["AccessorID"].as_str()?.into(),
            secret: token["SecretID"].as_str()?.into(),
            requested,
            revoked: None,
        });
        return Some(());
    }
    let path = format!("/v1/acl/token/{}", tokens[oldest].accessor);
    // An earlier attempt, or a restore, may have deleted it.
    if http.ask("DELETE", &path, b"")?.status != 200 {
        let read = http.ask("GET", &format!("{path}?consistent"), b"")?;
        is_not_found(read.status, &read.body).then_some(())?;
    }
    issued.get()[oldest].revoked = Some(Instant::now());
    Some(())
}

fn is_not_found(status: u16, body: &[u8]) -> bool {
    matches!(status, 403 | 404) && String::from_utf8_lossy(body).contains("ACL not found")
}

/// `None` unless one process has accepted or refused the token.
fn use_token(endpoints: &Endpoints, at: usize, issued: &Issued, dice: &mut Dice) -> Option<Use> {
    let agent = endpoints.get().get(at)?.clone();
    let newest = issued.get().len().checked_sub(1)?;
    let choice = if dice.once_in(4) {
        newest + 1
    } else {
        RECENT_TOKENS
    };
    let (token, path) = (
        newest.checked_sub(dice.below(choice))?,
        *dice.one_of(&PATHS),
    );
    let mut http = agent.local();
    http.token = issued.get()[token].secret.clone();
    let called = Instant::now();
    let response = http.ask("GET", path, b"")?;
    let works = match response.status {
        200 | 404 => true,
        status => is_not_found(status, &response.body).then_some(false)?,
    };
    endpoints.get().contains(&agent).then(|| Use {
        token,
        process: (agent.name, agent.starts),
        path,
        called,
        answered: Instant::now(),
        works,
    })
}

/// Checks the uses, and returns how many of them the rule applied to.
pub fn verify(tokens: &[Token], uses: &[Use], restores: &[Restore]) -> Result<u64> {
    let mut uses = Vec::from_iter(uses);
    uses.sort_by_key(|used| used.called);
    // Has an entry once a process has accepted a token, and then its first refusal after the revocation.
    let mut refusals: HashMap<_, Option<&Use>> = HashMap::new();
    let mut checked = 0;
    for used in uses {
        let token = &tokens[used.token];
        let Some(revoked) = token.revoked else {
            continue;
        };
        let brings_back = |restore: &Restore| {
            let may_contain = token.requested < restore.saved.end && restore.saved.start < revoked;
            may_contain && restore.restored.start < used.answered
        };
        if restores.iter().any(brings_back) {
            continue;
        }
        let key = (&used.process, used.token);
        match refusals.get(&key) {
            Some(Some(refusal)) if used.works && refusal.answered <= used.called => {
                return Err(Error::Violation(format!(
                    "{VIOLATION}: {} (start {}) refused the token {} for {} {:?} after its deletion, and \
                     accepted it for {} {:?} later",
                    used.process.0,
                    used.process.1,
                    token.accessor,
                    refusal.path,
                    refusal.answered - revoked,
                    used.path,
                    used.answered - refusal.answered,
                )));
            }
            Some(Some(_)) => checked += 1,
            Some(None) if !used.works && revoked < used.called => {
                refusals.insert(key, Some(used));
            }
            None if used.works => {
                refusals.insert(key, None);
            }
            _ => {}
        }
    }
    Ok(checked)
}

/// Waits until every server of the secondary has exactly the primary's tokens.
pub fn wait_for_replication(servers: &mut Servers, fleet: &Fleet) -> Result<()> {
    let accessors = |server: &Agent, mode: &str| {
        let list = acl::as_root(
            server,
            "GET",
            &format!("/v1/acl/tokens?{mode}"),
            &Value::Null,
        )?;
        let list = list.as_array().into_iter().flatten();
        Ok::<_, Error>(BTreeSet::from_iter(
            list.map(|it| it["AccessorID"].to_string()),
        ))
    };
    servers.wait("the tokens were not replicated", EQUAL_MAX, |servers| {
        let primary = accessors(
            servers.agents().next().expect("there are servers"),
            "consistent",
        )?;
        for (_, server) in fleet.members().iter().filter(|(it, _)| !it.is_client) {
            let own = accessors(server, "stale")?;
            if own != primary {
                let differ = Vec::from_iter(own.symmetric_difference(&primary));
                return Err(Error::Server(format!(
                    "{} differs in {differ:?}",
                    server.name
                )));
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A token from 10 to 20 ms. A use is its time, the start of its agent, and whether it works. A restore is the
    /// time of its save and its own.
    fn judged(uses: &[(u64, u64, bool)], restores: &[(u64, u64)]) -> Option<u64> {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        let token = Token {
            accessor: "a".into(),
            secret: "s".into(),
            requested: at(10),
            revoked: Some(at(20)),
        };
        let uses = uses.iter().map(|&(ms, start, works)| Use {
            token: 0,
            process: ("agent".into(), start),
            path: PATHS[0],
            called: at(ms),
            answered: at(ms + 1),
            works,
        });
        let restores = restores.iter().map(|&(saved, restored)| Restore {
            saved: at(saved)..at(saved + 1),
            restored: at(restored)..at(restored + 1),
        });
        verify(&[token], &Vec::from_iter(uses), &Vec::from_iter(restores)).ok()
    }

    #[test]
    fn only_a_restart_or_an_archive_with_the_token_excuses_its_return() {
        let then = |last| [(15, 1, true), (25, 1, true), (30, 1, false), last];
        assert_eq!(judged(&then((50, 1, false)), &[]), Some(1));
        assert_eq!(judged(&then((50, 1, true)), &[]), None);
        assert_eq!(judged(&then((50, 2, true)), &[]), Some(0));
        assert_eq!(judged(&then((50, 1, true)), &[(15, 40)]), Some(0));
        for restore in [(5, 40), (25, 40), (15, 60)] {
            assert_eq!(
                judged(&then((50, 1, true)), &[restore]),
                None,
                "{restore:?}"
            );
        }
        // A secondary refuses a token that has not reached it.
        assert_eq!(
            judged(&[(12, 1, true), (15, 1, false), (25, 1, true)], &[]),
            Some(0)
        );
    }
}
