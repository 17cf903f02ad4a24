//! The rows that tell a switch what its rules for locks need beyond a shard's own keys.
//!
//! They are loaded like the archive's rows, from [`Feature::LiveLocks`](crate::Feature::LiveLocks) on.

use curia_state::{
    RecordRow, Txn,
    records::{Session, SystemMetadata},
    schema::SystemMetadatas,
    system::{Codec, Json},
};
use wire::Index;

use crate::{
    restore::{RestoreError, stage},
    sessions::shards::Holder,
    system::{ArchivedSession, ForeignArchive, SystemRow},
};

/// Appends a session of the archive to the rows of a shard other than 0.
pub fn stage_session(session: &Session, bytes: &mut Vec<u8>) {
    let value = Json::<Holder>::encode(&Holder::of_live(session));
    stage_row(ArchivedSession(&session.id), value, bytes);
}

/// Appends the mark of an archive that another cluster has saved to the rows of a shard.
pub fn stage_foreign(bytes: &mut Vec<u8>) {
    stage_row(ForeignArchive, String::new(), bytes);
}

fn stage_row(row: impl SystemRow, value: String, bytes: &mut Vec<u8>) {
    let row = SystemMetadata {
        key: row.key().into_owned(),
        value,
        ..SystemMetadata::default()
    };
    stage::<SystemMetadatas>(&RecordRow::new(row).expect("a short row"), bytes);
}

/// Loads one of these rows, and refuses any other system row.
pub(super) fn load(staged: &mut Txn<'_>, row: &SystemMetadata) -> Result<(), RestoreError> {
    let loaded = if row.key == ForeignArchive.key() {
        staged.try_set_system(ForeignArchive, &(), Index(0))
    } else if let Some(holder) = Json::<Holder>::decode(&row.value)
        && row.key == ArchivedSession(&holder.id).key()
    {
        staged.try_set_system(ArchivedSession(&holder.id), &holder, Index(0))
    } else {
        return Err(RestoreError::Rows(format!(
            "the system row {:?} is not restored",
            row.key
        )));
    };
    loaded.map_err(RestoreError::from)
}
