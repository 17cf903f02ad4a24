//! Parses the text of a policy into rules.
//!
//! ```text
//! acl = "write"                                      one rule for the entire resource
//! key "a/b"        { policy = "read" }               a rule for this name
//! key_prefix "a/"  { policy = "list" }               a rule for all names with this prefix
//! service "web"    { policy = "write"  intentions = "read" }
//! {"key": {"a/b": {"policy": "read"}}}               the same in JSON
//! ```
//!
//! As in Consul, keywords and access levels are case-insensitive. An empty level for an entire resource
//! or for intentions, as templates produce it, yields no rule. Of a level that is given twice, only the last is read.
//!
//! All data is in the namespace and the partition `default`. In a block that covers them, denials hold. Grants there are
//! ignored, as in Consul's community edition, so a policy of Consul Enterprise never grants more than in either.
//!
//! Unknown keys are ignored with all that they hold. A new policy is refused if such a key is `sentinel` or close to a
//! known one: a misspelt `key_prefix "" { policy = "deny" }` would grant what it was meant to deny. A stored policy may
//! come from Consul, and is never refused for these.

use std::{fmt, sync::LazyLock};

use curia_collections::Collect;
use curia_syntax::{go_compat::quote, hcl, hcl::Node, suggest::nearest};

use crate::{Access, Resource, authorizer::folded};

/// Longest text of a policy, bytes.
pub const RULES_BYTES_MAX: usize = 256 * 1024;

/// Why a text is no policy. Its text is Consul's, with what and where behind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Failed to parse ACL rules: {why}")]
pub struct RulesError {
    why: String,
    line: Option<usize>,
}

impl RulesError {
    fn new(why: String) -> Self {
        Self { why, line: None }
    }

    /// Names the block that holds the cause.
    fn within(self, place: &str) -> Self {
        Self::new(format!("{place}: {}", self.why))
    }

    /// The line of the policy that the error is about, from 1.
    pub fn line(&self) -> Option<usize> {
        self.line
    }
}

/// Which names a rule is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The resource as a whole; only of resources that are not named.
    Whole,
    /// This name.
    Exact(String),
    /// Every name that begins so.
    Prefix(String),
}

/// One grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The kind of resource that the rule covers.
    pub resource: Resource,
    /// Which of them.
    pub scope: Scope,
    /// How much.
    pub access: Access,
}

/// The rule in HCL.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, field) = match self.resource {
            Resource::Intention => (Resource::Service.word(), "intentions"),
            other => (other.word(), "policy"),
        };
        let access = self.access.word();
        let (suffix, name) = match &self.scope {
            Scope::Whole => return write!(f, "{word} = \"{access}\""),
            Scope::Exact(name) => ("", quote(name)),
            Scope::Prefix(name) => ("_prefix", quote(name)),
        };
        write!(f, "{word}{suffix} {name} {{ {field} = \"{access}\" }}")
    }
}

/// What a policy grants, in the order of its text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(pub(crate) Vec<Rule>);

/// Whether a text is checked for likely mistakes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    New,
    Stored,
}

impl Origin {
    /// Refuses an unknown key of a new policy that is close to a known one.
    fn unknown<'k>(
        self,
        word: &str,
        known: impl Iterator<Item = &'k str>,
    ) -> Result<(), RulesError> {
        if self == Self::Stored {
            return Ok(());
        }
        if word.eq_ignore_ascii_case("sentinel") {
            return Err(RulesError::new(
                "\"sentinel\" is not supported, so its conditions would not hold: remove it"
                    .to_owned(),
            ));
        }
        match nearest(&word.to_ascii_lowercase(), known) {
            Some(meant) => Err(RulesError::new(format!(
                "{word:?} is not a known key: write {meant:?}, or remove it"
            ))),
            None => Ok(()),
        }
    }

    /// Drops an error in a stored policy.
    fn tolerate<T: Default>(self, read: Result<T, RulesError>) -> Result<T, RulesError> {
        match self {
            Self::New => read,
            Self::Stored => Ok(read.unwrap_or_default()),
        }
    }
}

impl Rules {
    /// Reads a new policy's text: HCL, or JSON if it opens with a brace. An empty one grants nothing.
    pub fn parse(text: &str) -> Result<Self, RulesError> {
        Self::parse_as(text, Origin::New)
    }

    /// Reads a stored policy's text. Misspelt keys are ignored.
    pub fn parse_stored(text: &str) -> Result<Self, RulesError> {
        Self::parse_as(text, Origin::Stored)
    }

    fn parse_as(text: &str, origin: Origin) -> Result<Self, RulesError> {
        if text.len() > RULES_BYTES_MAX {
            let why = format!("{} bytes, at most {RULES_BYTES_MAX}", text.len());
            return Err(RulesError::new(why));
        }
        let members = match origin {
            Origin::New => hcl::parse_with_position(text),
            Origin::Stored => hcl::parse_stored(text),
        };
        let members = members.map_err(|error| RulesError {
            why: error.text,
            line: Some(error.at.line),
        })?;
        let (mut rules, mut path) = (Self::default(), Path::default());
        let mut denials = Vec::new();
        let last_levels = (members.iter().enumerate())
            .filter_map(|(number, (word, _))| Some((whole_resource(word)?, number)))
            .collect_map();
        for (number, (word, node)) in members.into_iter().enumerate() {
            if whole_resource(&word).is_some_and(|resource| last_levels[resource] != number) {
                continue;
            }
            path.enter(0, number);
            let read = match Tenancy::of(&word) {
                Some(tenancy) => tenancy.add_denials(&word, node, origin, &mut denials),
                None => rules.read(&word, node, origin, &mut path),
            };
            read.map_err(|error| RulesError {
                line: hcl::line_of_member(text, &path.numbers[..path.length]),
                ..error
            })?;
        }
        rules.0.extend(denials);
        Ok(rules)
    }

    /// The rules, in the order of the text.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.0.iter()
    }

    /// Whether one of the rules is `wanted`, with names compared as in a decision.
    pub fn has(&self, wanted: &Rule) -> bool {
        let (resource, access) = (wanted.resource, wanted.access);
        let mut alike = (self.iter()).filter(|it| it.resource == resource && it.access == access);
        alike.any(|rule| match (&rule.scope, &wanted.scope) {
            (Scope::Exact(a), Scope::Exact(b)) | (Scope::Prefix(a), Scope::Prefix(b)) => {
                folded(resource, a.as_bytes()) == folded(resource, b.as_bytes())
            }
            (a, b) => a == b,
        })
    }

    /// Rules that were not written as a text.
    pub fn of(rules: Vec<Rule>) -> Self {
        Self(rules)
    }

    fn push(&mut self, resource: Resource, scope: Scope, access: Access) {
        self.0.push(Rule {
            resource,
            scope,
            access,
        });
    }

    fn read(
        &mut self,
        word: &str,
        node: Node,
        origin: Origin,
        path: &mut Path,
    ) -> Result<(), RulesError> {
        let Some((resource, is_prefix)) = resource(word) else {
            // `name = "x"` is no misspelling of `node`, whose rules are blocks.
            let is_block = matches!(node, Node::Object(_) | Node::List(_));
            let alike = KEYWORDS.iter().filter(|(_, named)| *named == is_block);
            return origin.unknown(word, alike.map(|(word, _)| word.as_str()));
        };
        if !resource.is_named() {
            if is_left_open(&node) {
                return Ok(());
            }
            let access = level(resource, word, node)?;
            self.push(resource, Scope::Whole, access);
            return Ok(());
        }
        for (number, (name, body)) in each_member(node, word)?.into_iter().enumerate() {
            path.enter(1, number);
            let place = format!("{word} {name:?}");
            let granted = Granted::read(resource, &place, body, origin, path)?;
            let scope = |name| match is_prefix {
                true => Scope::Prefix(name),
                false => Scope::Exact(name),
            };
            if resource == Resource::Service {
                let intentions = granted.intentions.unwrap_or(match granted.policy {
                    Access::Deny => Access::Deny,
                    _ => Access::Read,
                });
                self.push(Resource::Intention, scope(name.clone()), intentions);
            }
            self.push(resource, scope(name), granted.policy);
        }
        Ok(())
    }
}

/// How a block of Consul Enterprise names its namespaces or partitions.
#[derive(Clone, Copy)]
enum Tenancy {
    Exact,
    Prefix,
}

impl Tenancy {
    fn of(word: &str) -> Option<Self> {
        match word.to_ascii_lowercase().as_str() {
            "namespace" | "partition" => Some(Self::Exact),
            "namespace_prefix" | "partition_prefix" => Some(Self::Prefix),
            _ => None,
        }
    }

    fn covers_default(self, name: &str) -> bool {
        match self {
            Self::Exact => name.eq_ignore_ascii_case("default"),
            Self::Prefix => "default".starts_with(&name.to_ascii_lowercase()),
        }
    }

    /// Adds the denials of the blocks that cover `default`. What a stored policy has wrong in them is skipped.
    fn add_denials(
        self,
        word: &str,
        node: Node,
        origin: Origin,
        denials: &mut Vec<Rule>,
    ) -> Result<(), RulesError> {
        for (name, body) in origin.tolerate(each_member(node, word))? {
            if !self.covers_default(&name) {
                continue;
            }
            let place = format!("{word} {name:?}");
            for (word, node) in origin.tolerate(each_member(body, &place))? {
                let mut rules = Rules::default();
                let read = match Self::of(&word) {
                    Some(inner) => inner.add_denials(&word, node, origin, denials),
                    None => rules.read(&word, node, origin, &mut Path::default()),
                };
                origin.tolerate(read.map_err(|error| error.within(&place)))?;
                denials.extend(
                    rules
                        .0
                        .into_iter()
                        .filter(|rule| rule.access == Access::Deny),
                );
            }
        }
        Ok(())
    }
}

/// The member that is being read, as [`hcl::line_of_member`] takes it: a keyword, a name, and a word of its block.
#[derive(Default)]
struct Path {
    numbers: [usize; 3],
    length: usize,
}

impl Path {
    fn enter(&mut self, level: usize, number: usize) {
        (self.numbers[level], self.length) = (number, level + 1);
    }
}

/// The words of a named rule's block.
struct Granted {
    policy: Access,
    intentions: Option<Access>,
}

impl Granted {
    fn read(
        resource: Resource,
        place: &str,
        body: Node,
        origin: Origin,
        path: &mut Path,
    ) -> Result<Self, RulesError> {
        let mut policy = None;
        let mut intentions = None;
        for (number, (word, value)) in each_member(body, place)?.into_iter().enumerate() {
            path.enter(2, number);
            let slot = match word.to_ascii_lowercase().as_str() {
                "policy" => &mut policy,
                "intentions" if matches!(resource, Resource::Service | Resource::Identity) => {
                    &mut intentions
                }
                // Other resources have no intentions.
                "intentions" => continue,
                _ => {
                    origin
                        .unknown(&word, ["policy", "intentions"].into_iter())
                        .map_err(|error| error.within(place))?;
                    continue;
                }
            };
            *slot = Some((number, word, value));
        }
        let mut read = |of, (number, word, value): (usize, String, Node)| {
            path.enter(2, number);
            level(of, &format!("{place}: {word}"), value)
        };
        let policy = policy.map(|member| read(resource, member)).transpose()?;
        let intentions = intentions
            .filter(|(_, _, value)| !is_left_open(value))
            .map(|member| read(Resource::Intention, member))
            .transpose()?;
        path.length = 2;
        let policy = policy.ok_or_else(|| RulesError::new(format!("{place} has no policy")))?;
        Ok(Self { policy, intentions })
    }
}

/// The members of a block, or of each block of a list: HCL's blocks as JSON may be written so.
fn each_member(node: Node, place: &str) -> Result<Vec<(String, Node)>, RulesError> {
    match node {
        Node::Object(members) => Ok(members),
        Node::List(items) => {
            let mut all = Vec::new();
            for item in items {
                match item {
                    Node::Object(members) => all.extend(members),
                    item => return Err(needs_block(place, &item)),
                }
            }
            Ok(all)
        }
        node => Err(needs_block(place, &node)),
    }
}

fn needs_block(place: &str, node: &Node) -> RulesError {
    RulesError::new(format!("{place}: {} where a block is needed", node.what()))
}

/// Whether no access level is given.
fn is_left_open(node: &Node) -> bool {
    match node {
        Node::Null => true,
        Node::Text(text) => text.is_empty(),
        _ => false,
    }
}

/// The resources that have rules of their own.
fn resources() -> impl Iterator<Item = Resource> {
    let all = Resource::ALL.iter().copied();
    all.filter(|resource| *resource != Resource::Intention)
}

/// The keys of a policy's top level, and whether their resource is named.
static KEYWORDS: LazyLock<Vec<(String, bool)>> = LazyLock::new(|| {
    let named = resources().filter(|resource| resource.is_named());
    let prefixes = named.map(|resource| (format!("{}_prefix", resource.word()), true));
    let words = resources().map(|resource| (resource.word().to_owned(), resource.is_named()));
    words.chain(prefixes).collect()
});

/// `key_prefix` is the resource `key`, by prefix.
fn resource(given: &str) -> Option<(Resource, bool)> {
    let lower = given.to_ascii_lowercase();
    let stem = lower.strip_suffix("_prefix");
    let resource = resources().find(|resource| resource.word() == stem.unwrap_or(&lower))?;
    (stem.is_none() || resource.is_named()).then_some((resource, stem.is_some()))
}

/// The keyword of the resource without names that `given` stands for.
fn whole_resource(given: &str) -> Option<&'static str> {
    let (resource, _) = resource(given)?;
    (!resource.is_named()).then(|| resource.word())
}

fn level(resource: Resource, place: &str, node: Node) -> Result<Access, RulesError> {
    let Node::Text(text) = node else {
        return Err(RulesError::new(format!(
            "{place}: {} where a string is needed",
            node.what()
        )));
    };
    match text.to_ascii_lowercase().as_str() {
        "deny" => Ok(Access::Deny),
        "read" => Ok(Access::Read),
        "list" if resource == Resource::Key => Ok(Access::List),
        "write" => Ok(Access::Write),
        _ => {
            let list = match resource {
                Resource::Key => ", list",
                _ => "",
            };
            Err(RulesError::new(format!(
                "{place}: {text:?} is not one of deny, read{list}, write"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_the_line_of_its_cause() {
        let good = "# key \"b\" { policy = \"wirte\" }\nkey \"wirte\" { policy = \"read\" }\n";
        let after_good = |rest: &str| format!("{good}{rest}");
        for (text, line) in [
            (after_good("key \"b\" { policy = read }"), 3),
            (after_good("key \"b\" {\n  policy = \"wirte\"\n}"), 4),
            (after_good("\n\nkey_prefx \"b\" { policy = \"read\" }"), 5),
            (after_good("operator = \"list\""), 3),
            (after_good("key \"wirte\" {\n  other = true\n}"), 3),
            (
                after_good("x = [true, {y = 1}]\nkey = [{a {policy = \"read\"}},\n{b {}}]"),
                5,
            ),
            (
                "{\"key\": {\"a:\\\"\": {\"policy\": \"read\"},\n\"b\": {\"policy\": \"wirte\"}}}"
                    .into(),
                2,
            ),
            ("{\n\n\"key\" 1}".into(), 3),
        ] {
            assert_eq!(
                Rules::parse(&text).unwrap_err().line(),
                Some(line),
                "{text}"
            );
        }
    }
}
