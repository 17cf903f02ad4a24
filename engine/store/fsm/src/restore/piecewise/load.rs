//! Loads one piece of an archive into the staged state, with the rows that are derived from it.
//!
//! A piece may end within a row. Those bytes wait in the staged table `restore-pieces` for the next piece.

use curia_state::{
    Feature, IndexRow, KvRow, RecordRow, Store, Tables, Txn,
    records::SystemMetadata,
    row::Row,
    schema::{
        AclAuthMethods, AclBindingRules, AclPolicies, AclRoles, AclTokens, AutopilotConfigs,
        Checks, ConfigEntries, Coordinates, InSchema, Indexes, Kvs, Nodes, PendingTtls,
        PreparedQueries, RestorePieces, Services, Sessions, SystemMetadatas,
    },
    table::TableDef,
    tree::Keyed,
    ttl::PendingTtl,
};
use wire::{Index, KvRowRef, limits};

use super::Progress;
use crate::{
    acl,
    catalog::{CATALOG_NAME_BYTES_MAX, rows},
    lookahead::GROUP_KEYS,
    restore::{PIECE_BYTES, RestoreError, keep, records::Restored, staged::split_row},
    sessions, usage,
};

/// Loads a piece at this feature level. On an error the staged state is unchanged.
pub(super) fn piece(
    staged: &mut Store,
    live: &Tables,
    level: u32,
    progress: &Progress,
    piece: &[u8],
) -> Result<(), RestoreError> {
    let mut loader = Loader {
        txn: staged.begin(),
        live,
        level,
        progress,
        scratch: Vec::new(),
    };
    let mut bytes = loader.take_unfinished_row();
    bytes.extend_from_slice(piece);
    let mut rest = &bytes[..];
    let rows = Vec::from_iter(std::iter::from_fn(|| split_row(&mut rest)));
    for group in rows.chunks(GROUP_KEYS) {
        loader.prefetch(group);
        for (table, row) in group {
            loader.row(*table, row)?;
        }
    }
    if rest.len() > 2 * limits::COMMAND_BYTES_MAX {
        return Err(RestoreError::Rows(
            "a row of the archive is too long".to_owned(),
        ));
    }
    for (number, part) in (0..).zip(rest.chunks(PIECE_BYTES)) {
        keep(&mut loader.txn, "", number, part.to_vec())?;
    }
    loader.txn.commit();
    Ok(())
}

struct Loader<'a> {
    txn: Txn<'a>,
    live: &'a Tables,
    level: u32,
    progress: &'a Progress,
    scratch: Vec<u8>,
}

impl Loader<'_> {
    fn take_unfinished_row(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut parts = self.txn.tables().restore_pieces.view().cursor();
        while parts.scan(|part| {
            bytes.extend_from_slice(&part.bytes);
            true
        }) {}
        self.txn.remove_prefix::<RestorePieces>(b"");
        bytes
    }

    /// Prefetches the lookups of the keys among these rows, in the staged state and in the live one.
    fn prefetch(&self, rows: &[(u16, &[u8])]) {
        let keys = rows.iter().filter(|(table, _)| *table == Kvs::ID);
        let keys =
            Vec::from_iter(keys.filter_map(|(_, row)| Some(KvRow::fields_of(row).ok()?.key)));
        self.txn.tables().kvs.prefetch_rows(&keys);
        self.live.kvs.prefetch_rows(&keys);
    }

    fn row(&mut self, table: u16, bytes: &[u8]) -> Result<(), RestoreError> {
        let index = Index(self.progress.index);
        match table {
            Kvs::ID => self.key(bytes)?,
            PendingTtls::ID => self.ttl(bytes)?,
            Indexes::ID => self.index_row(bytes)?,
            Nodes::ID => {
                let node = self.record::<Nodes, _>(bytes)?;
                check_names(&[&node.node])?;
                self.txn.touch_named(rows::node_row(&node.node), index);
                usage::add(&mut self.txn, index, usage::NODES, 1);
            }
            Services::ID => {
                let service = self.record::<Services, _>(bytes)?;
                check_names(&[&service.node, &service.service, &service.kind])?;
                rows::instance_came(&mut self.txn, index, &service);
            }
            Sessions::ID => {
                let session = self.record::<Sessions, _>(bytes)?;
                sessions::bind(&mut self.txn, &session)?;
            }
            ConfigEntries::ID => {
                let entry = self.record::<ConfigEntries, _>(bytes)?;
                usage::config_entry(&mut self.txn, index, &entry.kind, 1);
            }
            Checks::ID => drop(self.record::<Checks, _>(bytes)?),
            Coordinates::ID => drop(self.record::<Coordinates, _>(bytes)?),
            PreparedQueries::ID => drop(self.record::<PreparedQueries, _>(bytes)?),
            AutopilotConfigs::ID => drop(self.record::<AutopilotConfigs, _>(bytes)?),
            AclTokens::ID => drop(self.record::<AclTokens, _>(bytes)?),
            AclPolicies::ID => drop(self.record::<AclPolicies, _>(bytes)?),
            AclRoles::ID => drop(self.record::<AclRoles, _>(bytes)?),
            AclAuthMethods::ID => drop(self.record::<AclAuthMethods, _>(bytes)?),
            AclBindingRules::ID => drop(self.record::<AclBindingRules, _>(bytes)?),
            SystemMetadatas::ID if Feature::LiveLocks.is_on(self.level) => {
                let row = RecordRow::<SystemMetadata>::decode(bytes)?;
                super::lock_rows::load(&mut self.txn, &row)?;
            }
            other => return Err(RestoreError::Rows(format!("table {other} is not restored"))),
        }
        Ok(())
    }

    fn key(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let given = KvRow::fields_of(bytes)?;
        let key = given.key;
        if key.is_empty() || self.txn.get::<Kvs>(key).is_some() {
            return Err(RestoreError::Rows(format!(
                "key \"{}\" is empty or occurs twice",
                key.escape_ascii()
            )));
        }
        // A lock without a session could never be released, so it is dropped. Locks are looked up by the id as
        // the session record spells it.
        let holder = std::str::from_utf8(given.session).ok();
        let holder = holder.filter(|id| !id.is_empty());
        let holder = holder.and_then(|id| match sessions::shards::inbox::follows(self.live) {
            // The archive's sessions go to shard 0, whose next full set decides.
            true => Some(id),
            false => sessions::get(self.txn.tables(), id).map(|session| &*session.id),
        });
        let wanted = KvRowRef {
            session: holder.unwrap_or_default().as_bytes(),
            ..given
        };
        let live = self.live.kvs.get(key);
        let row = self.progress.key(wanted, live, &mut self.scratch)?;
        self.txn
            .put_over::<Kvs>(None, row)
            .map_err(RestoreError::from)
    }

    /// Loads the TTL of an earlier key. It starts after the switch, because no tick reaches the staged state.
    fn ttl(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        if !Feature::KeyVerbs.is_on(self.level) {
            return Err(RestoreError::Rows(format!(
                "the snapshot has keys with a TTL, which need feature level {}; upgrade all servers, and end any hold of the level",
                Feature::KeyVerbs.level()
            )));
        }
        let given = PendingTtl::decode(bytes)?;
        let is_valid = (1..=limits::KEY_TTL_MS_MAX).contains(&given.ttl_ms());
        let row = self.txn.get::<Kvs>(given.key());
        let Some(row) = row
            .filter(|row| is_valid && row.session().is_empty())
            .cloned()
        else {
            return Err(RestoreError::Rows(format!(
                "key \"{}\" has a TTL that is out of range, or is missing or locked",
                given.key().escape_ascii()
            )));
        };
        self.txn.set_ttl(row, Index(0), given.ttl_ms());
        Ok(())
    }

    fn record<D, T>(&mut self, bytes: &[u8]) -> Result<RecordRow<T>, RestoreError>
    where
        D: InSchema<Row = RecordRow<T>>,
        T: Restored,
    {
        let given = RecordRow::<T>::decode(bytes)?;
        let named = |why: String| {
            RestoreError::Rows(format!("{:?} of table '{}': {why}", given.shown(), D::NAME))
        };
        let fits = D::primary().keys_of(&given, &mut Default::default());
        fits.map_err(|error| named(error.to_string()))?;
        if self.txn.get::<D>(given.key()).is_some() {
            return Err(named("it occurs twice".to_owned()));
        }
        // The record must fit with any indexes, because a write to the live row changes them.
        let mut longest = given.with_indexes(u64::MAX, u64::MAX);
        longest.restart_ttl();
        RecordRow::new(longest).map_err(|error| named(error.to_string()))?;
        let live = D::of(self.live).get(given.key());
        let row = self
            .progress
            .record::<T>(&given, live)
            .map_err(|error| named(error.to_string()))?;
        let put = self.txn.put_over::<D>(None, row.clone());
        put.map_err(|error| named(error.to_string()))?;
        Ok(row)
    }

    /// Loads a row of the index table that is not derived: the record of a deleted initial management token, or else
    /// the index of the ACL bootstrap.
    fn index_row(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let given = IndexRow::decode(bytes)?;
        if Feature::DeletedInitialToken.is_on(self.level) && acl::initial::is_record(given.key()) {
            let name = String::from_utf8_lossy(given.key());
            self.txn.touch_named(name, Index(self.progress.index));
            return Ok(());
        }
        let index = match acl::bootstrapped_index(self.live).0 {
            _ if self.progress.keeps_indexes => self.progress.kept(given.index().0)?,
            0 => self.progress.index,
            live => live,
        };
        self.txn.touch_named(acl::BOOTSTRAPPED, Index(index));
        Ok(())
    }
}

/// Refuses names that are too long for a row of the index table.
fn check_names(names: &[&str]) -> Result<(), RestoreError> {
    match names.iter().all(|it| it.len() <= CATALOG_NAME_BYTES_MAX) {
        true => Ok(()),
        false => Err(RestoreError::Rows(
            "a node or service has too long a name".to_owned(),
        )),
    }
}
