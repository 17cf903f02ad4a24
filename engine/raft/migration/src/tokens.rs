//! Whether Consul's global tokens will resolve after a switch.
//!
//! They belong to the primary datacenter. A secondary's archive has them only if Consul replicates tokens, which by
//! default it does not. A secondary of curia discards the archive's, and keeps those of its own primary.

use std::collections::BTreeSet;

use crate::names::named;

/// The accessor IDs of global tokens.
pub type Accessors = BTreeSet<String>;

/// Where curia's cluster gets its global tokens from after the switch.
#[derive(Clone, Debug)]
pub enum Source {
    /// Consul's archive, which has these; `None` if Consul does not replicate tokens.
    Archive(Option<Accessors>),
    /// curia's primary datacenter.
    Primary {
        /// Its name.
        name: String,
        /// The copies of its tokens; `None` unless replication has started.
        copies: Option<Accessors>,
    },
}

/// Why applications would be locked out. `valid` are the tokens that resolve in Consul, whose primary datacenter is
/// `primary`; the loss of those in `dropped` is accepted.
pub fn obstacle(
    primary: &str,
    valid: &Accessors,
    source: &Source,
    dropped: &[String],
) -> Option<String> {
    let move_primary = format!(
        "move the primary datacenter {primary:?} first, and let curia's servers here replicate from it"
    );
    let (kept, place, remedy) = match source {
        Source::Archive(None) => {
            return Some(format!(
                "Consul does not replicate tokens to this datacenter, so its archive lacks them, and every global \
                 token would get 403; {move_primary}"
            ));
        }
        Source::Primary { name, .. } if name != primary => {
            return Some(format!(
                "Consul's primary datacenter is {primary:?} and curia's {name:?}, whose tokens would replace \
                 Consul's; give curia's servers Consul's primary_datacenter"
            ));
        }
        Source::Primary { copies: None, .. } => {
            return Some(format!(
                "curia's cluster is a secondary that does not replicate yet, so Consul's global tokens would not \
                 last; {move_primary}, as `curia operator replication status` then shows"
            ));
        }
        Source::Archive(Some(kept)) => (
            kept,
            "Consul's archive, because Consul has not replicated them",
            "read /v1/acl/replication in Consul, and correct its replication token".to_owned(),
        ),
        Source::Primary {
            copies: Some(kept), ..
        } => (
            kept,
            "curia's copies of its primary's tokens, which replace the archive's",
            match valid.is_disjoint(kept) {
                true => move_primary,
                false => "create them in curia's primary with their -accessor and -secret, or accept each loss \
                          with -drop-token=ACCESSOR"
                    .to_owned(),
            },
        ),
    };
    let lost = Vec::from_iter(valid.difference(kept).filter(|it| !dropped.contains(it)));
    let (count, named) = (lost.len(), named(lost));
    (count > 0).then(|| {
        format!(
            "{count} of Consul's global tokens would get 403: they are not in {place}; {remedy}: {named}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(accessors: &[&str]) -> Accessors {
        accessors.iter().map(ToString::to_string).collect()
    }

    fn primary(name: &str, copies: Option<&[&str]>) -> Source {
        Source::Primary {
            name: name.into(),
            copies: copies.map(set),
        }
    }

    #[test]
    fn a_switch_is_refused_unless_every_token_resolves_afterwards() {
        let said =
            |source, dropped: &[String]| obstacle("dc1", &set(&["a", "b"]), &source, dropped);
        let archive = |accessors| Source::Archive(Some(set(accessors)));
        for (source, why) in [
            (Source::Archive(None), "does not replicate tokens"),
            (archive(&["a"]), r#"its replication token: ["b"]"#),
            (primary("dc0", Some(&["a", "b"])), "primary_datacenter"),
            (primary("dc1", None), "does not replicate yet"),
            (primary("dc1", Some(&["x"])), r#"datacenter "dc1" first"#),
            (primary("dc1", Some(&["a"])), r#"=ACCESSOR: ["b"]"#),
        ] {
            let said = said(source, &[]).unwrap();
            assert!(said.contains(why), "{said}");
        }
        assert_eq!(said(archive(&["a", "b"]), &[]), None);
        assert_eq!(said(primary("dc1", Some(&["a", "b", "x"])), &[]), None);
        assert_eq!(said(primary("dc1", Some(&["a"])), &["b".into()]), None);
    }
}
