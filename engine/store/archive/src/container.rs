//! Packs and unpacks the gzip and tar container of a snapshot archive.
//!
//! ```text
//!   gzip ( tar (
//!     meta.json     the snapshot metadata of Consul's Raft, one line of JSON
//!     state.bin     the rows
//!     SHA256SUMS    of the other two: `<sum>  <name>`, a line each
//!   ) )
//! ```
//!
//! An archive has exactly these three files, in any order, each once, and nothing after them. The
//! checksums come last, so nothing in an archive is trusted before its end is read. Errors use Consul's
//! messages.
//!
//! The public functions only erase the types of their streams, so the work on each byte is compiled once, and in this crate.

use std::{
    cell::Cell,
    fmt::Write as _,
    io,
    io::{BufRead, Read, Write},
};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use sirocco::{Format, deflate, inflate};

use super::ArchiveError;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";
/// Longest `meta.json` or `SHA256SUMS`, bytes: with as many servers as there can be they are far shorter.
pub const SMALL_FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Most of an archive beside its rows, unpacked, bytes. Its reader holds long names and extended headers in
/// memory, and a few packed bytes may stand for very many.
pub const BESIDE_ROWS_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// A tar ends with two empty blocks, of which its reader takes one.
const END_BLOCK_BYTES: usize = 512;
/// The start of a gzip header: two magic bytes, and the method deflate (RFC 1952).
const GZIP_START: [u8; 3] = [0x1f, 0x8b, 8];

/// The metadata of an archive. Consul: `raft.SnapshotMeta`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Meta {
    /// Version of the format: 1.
    pub version: u64,
    /// Its name: term, index, and when it was made, ms since 1970.
    #[serde(rename = "ID")]
    pub id: String,
    /// Index of the last change in it.
    pub index: u64,
    /// The term it was made in.
    pub term: u64,
    /// The servers at that time; a restore passes over them.
    pub configuration: Configuration,
    /// When they were last changed.
    pub configuration_index: u64,
    /// Length of `state.bin`, bytes.
    pub size: u64,
    /// The cluster that saved it. Consul, and curia up to release 0.9, write none and ignore it.
    #[serde(rename = "ClusterID", skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

impl Meta {
    /// Whether two archives are of one cluster. If one has no cluster ID, a shared server counts instead.
    pub fn is_of_same_cluster(&self, other: &Self) -> bool {
        if let (Some(own), Some(theirs)) = (&self.cluster_id, &other.cluster_id) {
            return own == theirs;
        }
        let theirs = &other.configuration.servers;
        let is_shared = |own: &Server| theirs.iter().any(|server| server.id == own.id);
        self.configuration.servers.iter().any(is_shared)
    }
}

/// Consul: `raft.Configuration`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Configuration {
    /// The servers.
    pub servers: Vec<Server>,
}

/// Consul: `raft.Server`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Server {
    /// 0 for a voter, 1 for another.
    pub suffrage: u8,
    /// Its node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its address.
    pub address: String,
}

/// Takes the sum of what passes.
struct Summed<T> {
    inner: T,
    sum: Context,
}

impl<T> Summed<T> {
    fn new(inner: T) -> Self {
        let sum = Context::new(&SHA256);
        Self { inner, sum }
    }

    fn finish(self) -> String {
        let mut text = String::new();
        for byte in self.sum.finish().as_ref() {
            write!(text, "{byte:02x}").expect("into a string");
        }
        text
    }
}

impl<T: Read> Read for Summed<T> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buf)?;
        self.sum.update(&buf[..read]);
        Ok(read)
    }
}

/// Fails once more comes than `left` bytes.
struct Rationed<'l, R> {
    inner: R,
    left: &'l Cell<u64>,
}

impl<R: Read> Read for Rationed<'_, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buf)?;
        let left = self.left.get().checked_sub(read as u64).ok_or_else(|| {
            let why =
                format!("too much data outside state.bin (limit: {BESIDE_ROWS_BYTES_MAX} bytes)");
            io::Error::new(io::ErrorKind::FileTooLarge, why)
        })?;
        self.left.set(left);
        Ok(read)
    }
}

fn header(name: &str, size: u64, made_s: u64) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_mode(0o600);
    header.set_size(size);
    header.set_mtime(made_s);
    header.set_cksum();
    Ok(header)
}

/// Writes an archive of the rows that `state` gives, which are `meta.size` bytes long. `made_s`: the time, s
/// since 1970.
///
/// # Errors
/// Those of `state` and `out`, and when `state` ends early.
pub fn pack<W: Write>(meta: &Meta, made_s: u64, mut state: impl Read, mut out: W) -> io::Result<W> {
    pack_dyn(meta, made_s, &mut state, &mut out)?;
    Ok(out)
}

fn pack_dyn(meta: &Meta, made_s: u64, state: &mut dyn Read, out: &mut dyn Write) -> io::Result<()> {
    let gzip = deflate::Writer::new(Format::Gzip, deflate::Level::FASTEST, out);
    let mut archive = tar::Builder::new(gzip);
    let mut line = serde_json::to_vec(meta)?;
    line.push(b'\n');
    let mut summed = Summed::new(&line[..]);
    archive.append(&header(META, line.len() as u64, made_s)?, &mut summed)?;
    let mut sums = format!("{}  {META}\n", summed.finish());
    let mut summed = Summed::new(Read::take(state, meta.size));
    archive.append(&header(STATE, meta.size, made_s)?, &mut summed)?;
    if summed.inner.limit() > 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    writeln!(sums, "{}  {STATE}", summed.finish()).expect("into a string");
    archive.append(&header(SUMS, sums.len() as u64, made_s)?, sums.as_bytes())?;
    archive.into_inner()?.finish().map(drop)
}

/// Reads an archive to its end and writes its rows to `state`, which are to be believed only if this succeeds.
pub fn unpack(mut packed: impl BufRead, state: &mut dyn Write) -> Result<Meta, ArchiveError> {
    unpack_dyn(&mut packed, state)
}

fn unpack_dyn(packed: &mut dyn BufRead, state: &mut dyn Write) -> Result<Meta, ArchiveError> {
    let mut start = [0; GZIP_START.len()];
    if packed.read_exact(&mut start).is_err() || start != GZIP_START {
        return Err(ArchiveError(
            "failed to decompress snapshot: gzip: invalid header".to_owned(),
        ));
    }
    let mut packed = inflate::Reader::new(Format::Gzip, Read::chain(&start[..], packed));
    let meta = read(&mut packed, state).map_err(|ArchiveError(why)| {
        ArchiveError(format!("failed to read snapshot file: {why}"))
    })?;
    let mut rest = Vec::new();
    packed
        .by_ref()
        .take(SMALL_FILE_BYTES_MAX)
        .read_to_end(&mut rest)?;
    // One block is left of what ends a tar, if its writer wrote two.
    let is_end = rest.len() <= END_BLOCK_BYTES && rest.iter().all(|byte| *byte == 0);
    let behind = packed.into_inner().fill_buf()?.len();
    match (is_end, behind) {
        (true, 0) => Ok(meta),
        (true, _) => Err(ArchiveError(
            "unread bytes remain after the compressed data".to_owned(),
        )),
        _ => Err(ArchiveError(format!(
            "{} unread uncompressed bytes remain",
            rest.len().saturating_sub(END_BLOCK_BYTES).max(1)
        ))),
    }
}

/// The metadata, if it is an archive's first file, as in those that Consul and curia write. It is not verified.
pub fn peek(packed: impl BufRead) -> Option<Meta> {
    let unpacked = inflate::Reader::new(Format::Gzip, packed);
    let mut archive = tar::Archive::new(unpacked.take(SMALL_FILE_BYTES_MAX));
    let first = archive.entries().ok()?.next()?.ok()?;
    if *first.path_bytes() != *META.as_bytes() {
        return None;
    }
    serde_json::from_reader(io::BufReader::new(first)).ok()
}

fn read(from: impl Read, state: &mut dyn Write) -> Result<Meta, ArchiveError> {
    let reading = |error: io::Error| ArchiveError(format!("failed reading snapshot: {error}"));
    let left = Cell::new(BESIDE_ROWS_BYTES_MAX);
    let mut archive = tar::Archive::new(Rationed {
        inner: from,
        left: &left,
    });
    let (mut meta, mut sums) = (Vec::new(), Vec::new());
    // Of those that came, in their order.
    let mut found: Vec<(&str, String)> = Vec::new();
    for file in archive.entries().map_err(reading)? {
        let file = file.map_err(reading)?;
        let name = String::from_utf8_lossy(&file.path_bytes()).into_owned();
        let name = [META, STATE, SUMS]
            .into_iter()
            .find(|known| *known == name)
            .ok_or_else(|| ArchiveError(format!("unexpected file {name:?} in snapshot")))?;
        if found.iter().any(|(known, _)| *known == name) {
            return Err(ArchiveError(format!("file {name:?} appears twice")));
        }
        let size = file.size();
        let mut file = Summed::new(file);
        let copied = match name {
            // `state` enforces the limit on the rows.
            STATE => {
                let beside = left.replace(u64::MAX);
                let copied = io::copy(&mut file, state);
                left.set(beside);
                copied
            }
            _ if size > SMALL_FILE_BYTES_MAX => {
                return Err(ArchiveError(format!(
                    "{name:?} has {size} bytes (limit: {SMALL_FILE_BYTES_MAX} bytes)"
                )));
            }
            META => io::copy(&mut file, &mut meta),
            _ => io::copy(&mut file, &mut sums),
        };
        if copied.map_err(reading)? != size {
            return Err(reading(io::ErrorKind::UnexpectedEof.into()));
        }
        found.push((name, file.finish()));
    }
    check_sums(&found, &sums)
        .map_err(|why| ArchiveError(format!("failed checking integrity of snapshot: {why}")))?;
    serde_json::from_slice(&meta)
        .map_err(|error| ArchiveError(format!("failed to decode snapshot metadata: {error}")))
}

/// Whether the list has the sum of both files, and no other.
fn check_sums(found: &[(&str, String)], sums: &[u8]) -> Result<(), ArchiveError> {
    let sums = std::str::from_utf8(sums).map_err(|error| ArchiveError(error.to_string()))?;
    let mut listed = Vec::new();
    for line in sums.lines() {
        let (sum, name) = line
            .split_once("  ")
            .ok_or_else(|| ArchiveError(format!("no checksum in {line:?}")))?;
        let of_name = found.iter().filter(|(known, _)| *known != SUMS);
        let mut of_name = of_name.filter(|(known, _)| *known == name);
        match of_name.next() {
            None => return Err(ArchiveError(format!("list missing hash for {name:?}"))),
            Some((_, found)) if !found.eq_ignore_ascii_case(sum) => {
                return Err(ArchiveError(format!("hash check failed for {name:?}")));
            }
            Some(_) => listed.push(name),
        }
    }
    match [META, STATE].iter().find(|name| !listed.contains(name)) {
        Some(name) => Err(ArchiveError(format!("file missing for {name:?}"))),
        None => Ok(()),
    }
}
