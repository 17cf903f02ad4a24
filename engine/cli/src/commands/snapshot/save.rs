//! `curia snapshot save`: downloads a snapshot archive and verifies it before giving it its final name.

use std::{
    fs,
    fs::{File, OpenOptions},
    io,
    io::{BufReader, Read, Seek},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use clap::Args;
use curia_query::archive::container::unpack;
use serde_json::Value;

use super::{PATIENCE, file_of, progress};
use crate::{
    client::{Client, flags::ClientFlags},
    error::CliError,
    format::output::say,
};

/// Saves a snapshot of the cluster state to a file.
///
///   curia snapshot save backup.snap
///   curia snapshot save -stale backup.snap    # from any server, even without a leader
///   curia snapshot save -append-filename=dc,node backup.snap    # backup-dc1-server1.snap
///
/// The snapshot is a point-in-time copy of the keys, sessions, catalog, prepared queries, config
/// entries and ACLs. Saving it does not block writes, and Consul can restore it too. The file
/// contains all token secrets, so only its owner can read it, and with ACLs enabled the token needs
/// acl:write.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct Save {
    /// The file to write; an existing file is replaced only after the new one is complete
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    /// Comma-separated server details to append to the file name: version, dc, node, status (leader or
    /// follower)
    #[arg(
        long,
        value_name = "LIST",
        default_value = "",
        hide_default_value = true
    )]
    append_filename: String,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Save) -> Result<(), CliError> {
    let file = file_of(&flags.args)?;
    let saving = |CliError(why)| CliError(format!("Error saving snapshot: {why}"));
    let client = Client::new(&flags.client)?;
    let file = match &*flags.append_filename {
        "" => file.to_owned(),
        parts => {
            let itself = client.get("/v1/agent/self", &[]);
            let itself = itself.and_then(|reply| reply.json());
            let itself: Value = itself.map_err(|CliError(why)| {
                CliError(format!(
                    "Error connecting to Consul agent and fetching datacenter/version: {why}"
                ))
            })?;
            name_with(file, parts, &itself)
        }
    };
    let client = client.with_patience(PATIENCE);
    let (index, archive) = client.download("/v1/snapshot").map_err(saving)?;
    keep(archive, &file)?;
    say(format!("Saved and verified snapshot to index {index}"))
}

/// A file's name with these parts of what a server says of itself, before its ending. As in Consul they come in
/// one order, and others are passed over.
fn name_with(file: &str, parts: &str, itself: &Value) -> String {
    let config = &itself["Config"];
    let leads = itself["Stats"]["consul"]["leader"].as_str();
    let known = [
        ("version", config["Version"].as_str()),
        ("dc", config["Datacenter"].as_str()),
        ("node", config["NodeName"].as_str()),
        (
            "status",
            leads.map(|leads| match leads {
                "true" => "leader",
                _ => "follower",
            }),
        ),
    ];
    let asked = |part: &str| parts.split(',').any(|asked| asked == part);
    let values = known.iter().filter(|(part, _)| asked(part));
    let added: String = values
        .filter_map(|(_, value)| *value)
        // A server's word must not lead into another folder.
        .map(|value| format!("-{}", value.replace('/', "-")))
        .collect();
    let end = match file.rfind(['.', '/']) {
        Some(at) if file[at..].starts_with('.') => at,
        _ => file.len(),
    };
    format!("{}{added}{}", &file[..end], &file[end..])
}

/// Gives an archive its name once all of it is there and was looked at.
fn keep(archive: impl Read, file: &str) -> Result<(), CliError> {
    // All secrets go into it, so it must be a new file: one that is there keeps its owner and who may read it,
    // and another save may be writing to it.
    let random = getrandom::u64().unwrap_or_default();
    let unverified = format!("{file}.{random:016x}.unverified");
    let mut create = OpenOptions::new();
    create.read(true).write(true).create_new(true).mode(0o600);
    let mut out = create.open(&unverified).map_err(writing)?;
    let saved = write(archive, &mut out).and_then(|()| {
        fs::rename(&unverified, file).map_err(|error| {
            CliError(format!(
                "Error renaming {unverified:?} to {file:?}: {error}"
            ))
        })
    });
    if saved.is_err() {
        // What cannot be removed is only in the way.
        let _ = fs::remove_file(&unverified);
    }
    saved?;
    sync_folder_of(file).map_err(|error| CliError(format!("Error writing {file:?}: {error}")))
}

fn writing(error: io::Error) -> CliError {
    CliError(format!("Error writing unverified snapshot file: {error}"))
}

fn write(archive: impl Read, out: &mut File) -> Result<(), CliError> {
    let bar = progress(None);
    let copied = io::copy(&mut bar.wrap_read(archive), out);
    bar.finish_and_clear();
    copied.map_err(writing)?;
    out.sync_all().map_err(writing)?;
    out.rewind().map_err(writing)?;
    unpack(BufReader::new(out), &mut io::sink())
        .map_err(|error| CliError(format!("Error verifying snapshot file: {error}")))?;
    Ok(())
}

/// Has a file keep its name when the power fails.
fn sync_folder_of(file: &str) -> io::Result<()> {
    let folder = match Path::new(file).parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    // Who may write into a folder need not be allowed to read it, and not every file system can do this.
    let Ok(folder) = File::open(folder) else {
        return Ok(());
    };
    match folder.sync_all() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use curia_query::archive::container::{Meta, pack};
    use serde_json::json;

    use super::*;

    #[test]
    fn names_say_what_they_are_asked_to() {
        let itself = json!({
            "Config": {"Version": "1.21.0", "Datacenter": "dc1", "NodeName": "a/b"},
            "Stats": {"consul": {"leader": "false"}},
        });
        for (file, parts, expected) in [
            (
                "x.d/all.snap",
                "version,dc,node,status",
                "x.d/all-1.21.0-dc1-a-b-follower.snap",
            ),
            ("x.d/all", "status,dc,colour", "x.d/all-dc1-follower"),
            ("all.snap", "colour", "all.snap"),
        ] {
            assert_eq!(name_with(file, parts, &itself), expected);
        }
        assert_eq!(name_with("a.snap", "dc,status", &Value::Null), "a.snap");
    }

    /// An existing `FILE.unverified` is not reused: its permissions could expose the secrets in the
    /// archive.
    #[test]
    fn a_file_that_is_in_the_way_is_not_written_to() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("a.snap").display().to_string();
        let planted = format!("{file}.unverified");
        fs::write(&planted, "").expect("a file");
        fs::set_permissions(&planted, fs::Permissions::from_mode(0o666)).expect("its owner may");
        let meta = Meta {
            size: 4,
            ..Meta::default()
        };
        let archive = pack(&meta, 0, &b"rows"[..], Vec::new()).expect("memory takes it");

        assert_eq!(keep(&archive[..], &file), Ok(()));
        let mode = fs::metadata(&file)
            .expect("it is there")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read(&planted).expect("it stays"), b"");

        // Half of one takes no name, and leaves nothing.
        assert!(keep(&archive[..archive.len() / 2], &file).is_err());
        assert_eq!(fs::read(&file).expect("it stays"), archive);
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 2);
    }
}
