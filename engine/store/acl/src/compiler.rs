//! Compiles rules once for all tokens that have them.
//!
//! A long policy is a layer of its own, so tokens share it even if each has a further policy or identity. Short
//! policies are compiled together, because a decision searches every layer. For the same reason, the layers of many
//! long policies are merged, once for all tokens that have the same ones.
//!
//! Invariant: a layer is found only by its complete source, compared in full, and a merged one only by all its parts.
//! Nothing here knows a token, so nothing needs to be invalidated.

use std::collections::BTreeMap;

use curia_collections::ColdSort;

use crate::{Layer, Rules, RulesError, node_identity, service_identity};

/// Shortest policy that gets a layer of its own, bytes.
const OWN_LAYER_BYTES_MIN: usize = 1024;
/// Most long policies of a token that stay apart. A merged layer is a copy, which fewer tokens can share.
const UNMERGED_POLICIES_MAX: usize = 4;
/// Most rules that are merged into one layer, which takes a few milliseconds.
const MERGED_RULES_MAX: usize = 16 * 1024;
/// What a layer costs without any rule, bytes.
const LAYER_BYTES: usize = 1024;
/// The nodes of the map for one layer, bytes.
const ENTRY_BYTES: usize = 192;
/// Growth of the cache at which unused layers are dropped, bytes of sources. A larger cache may double.
const SWEEP_BYTES_MIN: usize = 256 * 1024;

/// What one layer is compiled from.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Texts of stored policies.
    Policies(Vec<String>),
    /// Names of service identities.
    Services(Vec<String>),
    /// Names of node identities.
    Nodes(Vec<String>),
}

impl Source {
    /// Divides the policies and identities of a token into layers.
    pub fn split(policies: &[String], services: &[String], nodes: &[String]) -> Vec<Self> {
        let (long, short): (Vec<_>, _) = policies.iter().cloned().partition(|text| is_long(text));
        let others = [
            Self::Policies(short),
            Self::Services(services.to_vec()),
            Self::Nodes(nodes.to_vec()),
        ];
        let long = long.into_iter().map(|text| Self::Policies(vec![text]));
        let sources = long.chain(others);
        sources.filter(|it| !it.texts().is_empty()).collect()
    }

    /// Whether it is a policy that has a layer of its own.
    pub fn is_long_policy(&self) -> bool {
        matches!(self, Self::Policies(texts) if texts.iter().any(|text| is_long(text)))
    }

    fn texts(&self) -> &[String] {
        let (Self::Policies(texts) | Self::Services(texts) | Self::Nodes(texts)) = self;
        texts
    }

    /// The length of its texts, plus what an empty layer costs.
    pub fn bytes(&self) -> usize {
        LAYER_BYTES + self.texts().iter().map(String::len).sum::<usize>()
    }

    fn compile(&self) -> Result<Layer, RulesError> {
        let rules = self.texts().iter().map(|text| match self {
            Self::Policies(_) => Rules::parse_stored(text),
            Self::Services(_) => Ok(service_identity(text)),
            Self::Nodes(_) => Ok(node_identity(text)),
        });
        Ok(Layer::new(&rules.collect::<Result<Vec<_>, _>>()?))
    }
}

fn is_long(policy: &str) -> bool {
    policy.len() >= OWN_LAYER_BYTES_MIN
}

/// A layer that was merged from others.
#[derive(Debug)]
struct MergedLayer {
    layer: Layer,
    /// Held so that no other layer gets one of their addresses.
    parts: Vec<Layer>,
}

impl MergedLayer {
    fn memory_bytes(&self) -> usize {
        ENTRY_BYTES + self.parts.len() * size_of::<(usize, Layer)>() + self.layer.memory_bytes()
    }
}

/// The compiled layers of one executor.
#[derive(Debug, Default)]
pub struct Compiler {
    layers: BTreeMap<Source, Layer>,
    /// By the addresses of their parts.
    merged: BTreeMap<Vec<usize>, MergedLayer>,
    /// Of the sources that the last sweep has kept, and of those added since.
    kept_bytes: usize,
    added_bytes: usize,
    memory_bytes: usize,
}

impl Compiler {
    /// The layer of `source`, and whether it had to be compiled.
    pub fn layer(&mut self, source: Source) -> Result<(Layer, bool), RulesError> {
        if let Some(layer) = self.layers.get(&source) {
            return Ok((layer.clone(), false));
        }
        let layer = source.compile()?;
        if self.added_bytes >= self.kept_bytes.max(SWEEP_BYTES_MIN) {
            self.sweep();
        }
        self.added_bytes += source.bytes();
        self.memory_bytes += memory_of(&source, &layer);
        self.layers.insert(source, layer.clone());
        Ok((layer, true))
    }

    /// Divides the layers of a token's long policies into the groups for [`Self::merge`].
    pub fn groups(mut layers: Vec<Layer>) -> Vec<Vec<Layer>> {
        let is_few = layers.len() <= UNMERGED_POLICIES_MAX;
        // The order of a token's policies must not matter.
        layers.cold_sort_by_key(Layer::address);
        let mut groups: Vec<Vec<Layer>> = Vec::new();
        let mut rules = 0;
        for layer in layers {
            rules += layer.rules();
            match groups.last_mut() {
                Some(group) if !is_few && rules <= MERGED_RULES_MAX => group.push(layer),
                _ => {
                    rules = layer.rules();
                    groups.push(vec![layer]);
                }
            }
        }
        groups
    }

    /// The layers that replace a group, and whether it had to be merged. Without `has_room`, a group that is not
    /// merged yet stays as it is.
    pub fn merge(&mut self, parts: Vec<Layer>, has_room: bool) -> (Vec<Layer>, bool) {
        let addresses = Vec::from_iter(parts.iter().map(Layer::address));
        if let Some(merged) = self.merged.get(&addresses) {
            return (vec![merged.layer.clone()], false);
        }
        if parts.len() == 1 || !has_room {
            return (parts, false);
        }
        let layer = Layer::merged(&parts);
        let merged = MergedLayer {
            layer: layer.clone(),
            parts,
        };
        self.memory_bytes += merged.memory_bytes();
        self.merged.insert(addresses, merged);
        (vec![layer], true)
    }

    /// Drops the layers that no authorizer has.
    pub fn sweep(&mut self) {
        for (_, merged) in self
            .merged
            .extract_if(.., |_, merged| !merged.layer.is_shared())
        {
            self.memory_bytes -= merged.memory_bytes();
        }
        for (source, layer) in self.layers.extract_if(.., |_, layer| !layer.is_shared()) {
            self.memory_bytes -= memory_of(&source, &layer);
        }
        self.kept_bytes = self.layers.keys().map(Source::bytes).sum();
        self.added_bytes = 0;
    }

    /// What its layers and their sources have allocated, bytes.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

fn memory_of(source: &Source, layer: &Layer) -> usize {
    let texts = source.texts().iter().map(|it| size_of_val(it) + it.len());
    ENTRY_BYTES + texts.sum::<usize>() + layer.memory_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_policy_is_compiled_once_whatever_else_its_tokens_have() {
        let mut compiler = Compiler::default();
        let long = format!("{:OWN_LAYER_BYTES_MIN$}", r#"acl = "read""#);
        for (name, compiled) in [
            ("a", [true; 4]),
            ("b", [false, true, true, true]),
            ("a", [false; 4]),
        ] {
            let policies = [
                format!(r#"key "{name}" {{ policy = "read" }}"#),
                long.clone(),
            ];
            let sources = Source::split(&policies, &[name.into()], &[name.into()]);
            let layers = sources.into_iter().map(|it| compiler.layer(it).unwrap().1);
            assert_eq!(Vec::from_iter(layers), compiled);
        }
    }

    #[test]
    fn only_unused_layers_are_dropped_at_sweep_bytes_min() {
        let mut compiler = Compiler::default();
        let source = |number: usize| Source::Nodes(vec![number.to_string()]);
        let _used = compiler.layer(source(0)).unwrap();
        (1..1000).for_each(|number| drop(compiler.layer(source(number))));
        assert!(compiler.layers.len() <= SWEEP_BYTES_MIN / LAYER_BYTES + 1);
        assert!(compiler.layers.contains_key(&source(0)));
    }

    /// The layers of the policies with these numbers, of which each has so many rules.
    fn parts(
        compiler: &mut Compiler,
        numbers: impl Iterator<Item = usize>,
        rules: usize,
    ) -> Vec<Layer> {
        let layer = |number| {
            let rule = |rule| format!("key \"{number}/{rule}\" {{ policy = \"read\" }}\n");
            let source = Source::Policies(vec![(0..rules).map(rule).collect()]);
            compiler.layer(source).unwrap().0
        };
        numbers.map(layer).collect()
    }

    #[test]
    fn groups_begin_above_unmerged_policies_max_and_end_at_merged_rules_max() {
        let mut compiler = Compiler::default();
        let mut sizes = |policies, rules| {
            let groups = Compiler::groups(parts(&mut compiler, 0..policies, rules));
            Vec::from_iter(groups.iter().map(Vec::len))
        };
        assert_eq!(sizes(UNMERGED_POLICIES_MAX, 1), [1; UNMERGED_POLICIES_MAX]);
        assert_eq!(sizes(100, 1), [100]);
        assert_eq!(sizes(9, MERGED_RULES_MAX / 4), [4, 4, 1]);
    }

    #[test]
    fn the_same_policies_are_merged_once_and_only_with_room() {
        let mut compiler = Compiler::default();
        let mut merge = |layers, has_room| {
            let layers = parts(&mut compiler, Vec::into_iter(layers), 1);
            compiler.merge(Compiler::groups(layers).remove(0), has_room)
        };
        assert_eq!(merge(vec![0, 1, 2, 3, 4], false).0.len(), 5);
        let (first, is_new) = merge(vec![0, 1, 2, 3, 4], true);
        assert!(is_new && first.len() == 1 && first[0].rules() == 5);
        let (again, is_new) = merge(vec![4, 2, 0, 1, 3], false);
        assert!(!is_new && again[0].address() == first[0].address());
        assert!(merge(vec![0, 1, 2, 3, 5], true).1);

        compiler.sweep();
        assert_eq!((compiler.merged.len(), compiler.layers.len()), (1, 5));
        drop((first, again));
        compiler.sweep();
        assert_eq!(compiler.memory_bytes(), 0);
    }
}
