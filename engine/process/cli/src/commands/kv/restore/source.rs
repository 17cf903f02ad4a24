//! The keys of one prefix of a verified archive, in a temporary file.
//!
//! The archive is read once, so it may be a pipe, and its token secrets reach no file. Each key is stored as:
//!
//! ```text
//! │ flags u64 │ has session u64 │ TTL in ms u64 │ length u64 │ key │ length u64 │ value │     little-endian
//! ```

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use curia_archive::{
    container::{Meta, unpack},
    keys::{ArchivedKey, Keys},
};

use crate::{
    commands::{
        kv::temporary::{TEMPORARY, temporary_file},
        snapshot::{open, progress::Progress},
    },
    error::{CliError, Context},
};

const VERIFYING: &str = "Error verifying snapshot file";
/// The first second that RFC 3339 cannot express.
const YEAR_10000_S: u64 = 253_402_300_800;

pub(super) struct Source {
    meta: Meta,
    file: File,
    /// The number of keys.
    pub(super) count: u64,
}

impl Source {
    /// Reads the archive to its end.
    pub(super) fn read(
        path: &str,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        progress: &Progress,
    ) -> Result<Self, CliError> {
        let archive = open(path)?;
        let bytes = archive
            .metadata()
            .ok()
            .filter(|it| it.is_file())
            .map(|it| it.len());
        let mut archive = BufReader::new(progress.read("Verifying", bytes, archive));
        check_start(path, archive.fill_buf().context(VERIFYING)?)?;
        let file = temporary_file()?;
        let (mut state, mut unpacked) = io::pipe().context(VERIFYING)?;
        let unpacking = thread::spawn(move || unpack(archive, &mut unpacked));
        let count = select(&mut state, is_wanted, &file);
        // A wrong checksum explains a malformed row, so it is reported first.
        io::copy(&mut state, &mut io::sink()).context(VERIFYING)?;
        let meta = unpacking
            .join()
            .expect("unpacking does not panic")
            .context(VERIFYING)?;
        Ok(Self {
            meta,
            file,
            count: count?,
        })
    }

    /// When the archive was saved, if its ID says so.
    fn saved(&self) -> Option<SystemTime> {
        let ms: u64 = self.meta.id.split('-').nth(2)?.parse().ok()?;
        let seconds = ms / 1000;
        (seconds < YEAR_10000_S).then(|| UNIX_EPOCH + Duration::from_secs(seconds))
    }

    /// The time since the archive was saved; unbounded if that is unknown.
    pub(super) fn age(&self) -> Duration {
        let since = |saved: SystemTime| saved.elapsed().unwrap_or_default();
        self.saved().map_or(Duration::MAX, since)
    }

    /// The archive's time and index.
    pub(super) fn origin(&self) -> String {
        let time = match self.saved() {
            Some(saved) => humantime::format_rfc3339(saved).to_string(),
            None => "at an unknown time".to_owned(),
        };
        format!("saved {time}, index {}", self.meta.index)
    }

    /// The keys in ascending order, as a `step` of the progress.
    pub(super) fn keys(
        &self,
        step: &'static str,
        progress: &Progress,
    ) -> Result<impl Iterator<Item = Result<ArchivedKey, CliError>>, CliError> {
        (&self.file).rewind().context(TEMPORARY)?;
        let bytes = self.file.metadata().ok().map(|it| it.len());
        let mut from = BufReader::new(progress.read(step, bytes, &self.file));
        Ok((0..self.count).map(move |_| read_key(&mut from).context(TEMPORARY)))
    }
}

/// Names the usual files that are mistaken for an archive.
fn check_start(path: &str, start: &[u8]) -> Result<(), CliError> {
    let why = match start.trim_ascii_start().first() {
        None => "is empty; name an archive of `curia snapshot save`",
        Some(b'[') => {
            "is JSON, not an archive; for the output of `curia kv export`, use `curia kv import`"
        }
        Some(_) => return Ok(()),
    };
    Err(CliError(format!("{VERIFYING}: {path:?} {why}")))
}

/// Copies the wanted keys, and returns their number.
fn select(
    state: &mut dyn Read,
    is_wanted: &dyn Fn(&[u8]) -> bool,
    file: &File,
) -> Result<u64, CliError> {
    let mut keys = Keys::new(state).context(VERIFYING)?;
    let mut out = BufWriter::new(file);
    let mut count = 0;
    while let Some(row) = keys.next_key().context(VERIFYING)? {
        if is_wanted(&row.key) {
            write_key(&mut out, &row).context(TEMPORARY)?;
            count += 1;
        }
    }
    out.flush().context(TEMPORARY)?;
    Ok(count)
}

fn write_key(out: &mut impl Write, row: &ArchivedKey) -> io::Result<()> {
    out.write_all(&row.flags.to_le_bytes())?;
    out.write_all(&u64::from(row.has_session).to_le_bytes())?;
    out.write_all(&row.ttl_ms.to_le_bytes())?;
    for bytes in [&row.key, &row.value] {
        out.write_all(&(bytes.len() as u64).to_le_bytes())?;
        out.write_all(bytes)?;
    }
    Ok(())
}

fn read_key(from: &mut impl Read) -> io::Result<ArchivedKey> {
    Ok(ArchivedKey {
        flags: read_number(from)?,
        has_session: read_number(from)? != 0,
        ttl_ms: read_number(from)?,
        key: read_bytes(from)?,
        value: read_bytes(from)?,
    })
}

fn read_bytes(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; read_number(from)? as usize];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn read_number(from: &mut impl Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}
