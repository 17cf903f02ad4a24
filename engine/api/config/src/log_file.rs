//! Writes and rotates a log file: that of `log_file`, or the audit log.
//!
//! As in Consul, lines go to a file with a fixed name. When it is large or old enough, it is renamed with
//! a timestamp and a new one is started. The configured number of old files is kept.
//!
//! Other programs may rename, delete or truncate the file. Each write first checks what the path names now, so no
//! line goes to a deleted file, with or without a signal. A path that names standard output or standard error stands
//! for that descriptor: it may be a socket or another user's pipe, which cannot be opened again.

use std::{
    ffi::OsStr,
    fs::{self, File, Metadata, OpenOptions, Permissions},
    io::{self, Write},
    mem,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use curia_collections::ColdSort;

use crate::{journal, options::LogFileOptions};

/// How long a program that has renamed the file may take to create the next one. logrotate fails if that exists.
const CREATE_PATIENCE: Duration = Duration::from_millis(50);
/// Between two attempts to write to a full descriptor that was inherited in non-blocking mode.
const FULL_PAUSE: Duration = Duration::from_millis(5);

/// The permission bits of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Those of a new file, less the umask.
    Default(u32),
    /// Exactly these, also for a file that exists.
    Exact(u32),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A regular file. No other kind is rotated or truncated.
    Regular,
    /// A named pipe or a device.
    Special,
    /// Standard output or standard error.
    Inherited,
}

/// The file that lines are written to.
pub struct LogFile {
    options: LogFileOptions,
    mode: Mode,
    file: File,
    kind: Kind,
    inode: Inode,
    shares_standard_output: bool,
    is_journal: bool,
    /// A failed write has left a part of a line.
    is_within_line: bool,
    /// [`CREATE_PATIENCE`] has passed since the file was renamed.
    has_waited: bool,
    begun: SystemTime,
    bytes: u64,
}

/// A device and the number of a file on it.
type Inode = (u64, u64);

fn inode(metadata: &Metadata) -> Inode {
    (metadata.dev(), metadata.ino())
}

fn duplicate(descriptor: BorrowedFd<'_>) -> Option<(File, Inode)> {
    let file = File::from(descriptor.try_clone_to_owned().ok()?);
    let inode = inode(&file.metadata().ok()?);
    Some((file, inode))
}

/// Standard output or standard error, if `path` is its name or a link to it.
fn inherited(path: &Path) -> Option<File> {
    let linked = (fs::metadata(path).ok()).filter(|_| path.is_symlink());
    let (output, error) = (io::stdout(), io::stderr());
    let streams = [
        ("/dev/stdout", output.as_fd()),
        ("/dev/stderr", error.as_fd()),
    ];
    streams.into_iter().find_map(|(name, descriptor)| {
        let (file, own) = duplicate(descriptor)?;
        (path == Path::new(name) || linked.as_ref().map(inode) == Some(own)).then_some(file)
    })
}

impl LogFile {
    /// Opens the file for appending, or creates it.
    pub fn open(options: &LogFileOptions, now: SystemTime) -> io::Result<Self> {
        Self::open_with_mode(options, Mode::Default(0o640), now)
    }

    /// As [`Self::open`], with the permission bits of the files.
    pub fn open_with_mode(
        options: &LogFileOptions,
        mode: Mode,
        now: SystemTime,
    ) -> io::Result<Self> {
        let (Mode::Default(bits) | Mode::Exact(bits)) = mode;
        let (file, is_inherited) = match inherited(&options.path) {
            Some(file) => (file, true),
            None => {
                let mut how = OpenOptions::new();
                how.create(true).append(true).mode(bits);
                (how.open(&options.path)?, false)
            }
        };
        let metadata = file.metadata()?;
        let kind = match (is_inherited, metadata.is_file()) {
            (true, _) => Kind::Inherited,
            (false, true) => Kind::Regular,
            (false, false) => Kind::Special,
        };
        if kind == Kind::Regular && mode == Mode::Exact(bits) {
            // Another user's file keeps its mode.
            let _ = file.set_permissions(Permissions::from_mode(bits));
        }
        let output = duplicate(io::stdout().as_fd());
        Ok(Self {
            options: options.clone(),
            mode,
            is_journal: journal::receives(&file),
            file,
            kind,
            inode: inode(&metadata),
            shares_standard_output: output.is_some_and(|(_, it)| it == inode(&metadata)),
            is_within_line: false,
            has_waited: false,
            begun: now,
            bytes: metadata.len(),
        })
    }

    /// Changes to the file that the path names now, and creates it if there is none.
    ///
    /// # Errors
    /// If the present file is deleted, and no other can be opened.
    pub fn follow_path(&mut self, now: SystemTime) -> io::Result<()> {
        if self.kind == Kind::Inherited {
            return Ok(());
        }
        let named = fs::metadata(&self.options.path);
        if let Some(same) = named.as_ref().ok().filter(|it| inode(it) == self.inode) {
            // It may have been truncated.
            self.bytes = self.bytes.min(same.len());
            return Ok(());
        }
        let is_linked = self.file.metadata()?.nlink() > 0;
        if is_linked && named.is_err() && !mem::replace(&mut self.has_waited, true) {
            thread::sleep(CREATE_PATIENCE);
        }
        match Self::open_with_mode(&self.options, self.mode, now) {
            Ok(next) => *self = next,
            // The renamed file takes the lines, for example until the new one has its owner.
            Err(_) if is_linked => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Writes a line, to another file if it is time for one.
    pub fn write(&mut self, line: &str, now: SystemTime) -> io::Result<()> {
        self.write_lines(&mut line.as_bytes(), now)
    }

    /// Writes whole lines, as many at once as the file may take. After an error, `lines` holds those that were not
    /// written whole.
    pub fn write_lines(&mut self, lines: &mut &[u8], now: SystemTime) -> io::Result<()> {
        self.follow_path(now)?;
        while !lines.is_empty() {
            if self.kind == Kind::Regular {
                self.rotate_if_due(now);
            }
            let bytes_max = self
                .options
                .bytes_max
                .filter(|_| self.kind == Kind::Regular);
            let room = bytes_max.map_or(u64::MAX, |max| max.saturating_sub(self.bytes));
            let last = room.clamp(1, lines.len() as u64) as usize - 1;
            let to_end = lines[last..].iter().position(|byte| *byte == b'\n');
            self.append(lines, to_end.map_or(lines.len(), |more| last + more + 1))?;
        }
        Ok(())
    }

    /// Writes the first `length` bytes of `lines`, and removes from it the lines that the file has taken whole.
    fn append(&mut self, lines: &mut &[u8], length: usize) -> io::Result<()> {
        // A pipe or socket takes a long write in parts, and the agent's log must not come between them.
        let _exclusive = self.shares_standard_output.then(|| io::stdout().lock());
        if self.is_journal {
            let text = String::from_utf8_lossy(&lines[..length]);
            let entries = journal::entries(log::Level::Info, &text);
            write_all(&self.file, &mut entries.as_bytes())?;
            *lines = &lines[length..];
            return Ok(());
        }
        if self.is_within_line {
            write_all(&self.file, &mut &b"\n"[..])?;
            self.is_within_line = false;
        }
        let mut rest = &lines[..length];
        let result = write_all(&self.file, &mut rest);
        let mut whole = length - rest.len();
        if result.is_err() {
            let written = lines[..whole].iter().rev();
            let part = written.take_while(|byte| **byte != b'\n').count();
            self.is_within_line = part > 0 && !self.take_back(part as u64);
            whole -= part;
        }
        self.bytes += whole as u64;
        *lines = &lines[whole..];
        result
    }

    /// Removes the last bytes of the file, if that is possible.
    fn take_back(&self, bytes: u64) -> bool {
        let shorten = |it: Metadata| self.file.set_len(it.len().saturating_sub(bytes));
        self.kind == Kind::Regular && self.file.metadata().and_then(shorten).is_ok()
    }

    fn rotate_if_due(&mut self, now: SystemTime) {
        let age = now.duration_since(self.begun).unwrap_or_default();
        let is_long = self.options.bytes_max.is_some_and(|max| self.bytes >= max);
        if is_long || age >= self.options.age_max {
            // If the rotation fails, this file stays in use until the next one is due.
            (self.begun, self.bytes) = (now, 0);
            let _ = self.begin_another(now);
        }
    }

    fn begin_another(&mut self, now: SystemTime) -> io::Result<()> {
        let time = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        // A symbolic link stays, and its target is rotated.
        let path = &fs::canonicalize(&self.options.path)?;
        let (begin, end) = around_time(path);
        // Lines that are written together may fill several files at one time.
        let mut names =
            (time.as_nanos()..).map(|ns| path.with_file_name(format!("{begin}{ns}{end}")));
        let older = names.find(|it| !it.exists()).expect("the range has no end");
        *self = replace(path, &older, || {
            Self::open_with_mode(&self.options, self.mode, now)
        })?;
        (self.options.older_max).map_or(Ok(()), |older_max| remove_oldest(path, older_max))
    }
}

/// Writes `bytes`, and leaves there those that were not written.
fn write_all(mut file: &File, bytes: &mut &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => *bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(FULL_PAUSE),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// What stands before and behind the time in the names of older files.
fn around_time(path: &Path) -> (String, String) {
    let text = |part: Option<&OsStr>| {
        part.map(|part| part.to_string_lossy().into_owned())
            .unwrap_or_default()
    };
    let end = match text(path.extension()) {
        end if end.is_empty() => "log".to_owned(),
        end => end,
    };
    (format!("{}-", text(path.file_stem())), format!(".{end}"))
}

/// Keeps the last `older_max` of the older files of `path`, which is absolute.
fn remove_oldest(path: &Path, older_max: usize) -> io::Result<()> {
    let (begin, end) = around_time(path);
    let is_older = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        let time = name.and_then(|name| name.strip_prefix(&*begin)?.strip_suffix(&*end));
        time.is_some_and(|time| !time.is_empty() && time.bytes().all(|b| b.is_ascii_digit()))
    };
    let mut older = Vec::new();
    for entry in fs::read_dir(path.parent().unwrap_or(path))? {
        older.extend(Some(entry?.path()).filter(is_older));
    }
    older.cold_sort();
    let gone = older.len().saturating_sub(older_max);
    older[..gone].iter().try_for_each(fs::remove_file)
}

/// Puts what `open` makes in the place of a file, which is called `older` from then on. Where that cannot be
/// made, the file has its name again: lines go on into it.
fn replace<T>(path: &Path, older: &Path, open: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let was_there = match fs::rename(path, older) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        moved => moved.is_ok(),
    };
    let opened = open();
    if opened.is_err() && was_there {
        fs::rename(older, path)?;
    }
    opened
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read,
        os::{
            fd::OwnedFd,
            unix::{fs::symlink, net::UnixStream},
        },
    };

    use super::*;

    fn options(path: &Path, bytes_max: u64) -> LogFileOptions {
        LogFileOptions {
            path: path.to_owned(),
            bytes_max: Some(bytes_max),
            age_max: Duration::MAX,
            older_max: None,
        }
    }

    #[test]
    fn lines_follow_the_path_when_the_file_is_renamed_deleted_or_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("logs");
        fs::create_dir(&folder).unwrap();
        let (path, moved) = (folder.join("a.log"), dir.path().join("moved"));
        let mut file = LogFile::open(&options(&path, 4), UNIX_EPOCH).unwrap();
        let rename = || fs::rename(&path, &moved).unwrap();
        let changes: [&dyn Fn(); 4] = [
            &rename,
            &|| {
                rename();
                fs::write(&path, "").unwrap();
            },
            &|| fs::remove_file(&path).unwrap(),
            &|| fs::write(&path, "").unwrap(),
        ];
        for change in changes {
            change();
            for line in ["a\n", "b\n"] {
                file.write(line, UNIX_EPOCH).unwrap();
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), "a\nb\n");
            assert_eq!(fs::read_dir(&folder).unwrap().count(), 1, "no rotation");
        }

        // Where no new file can be made, lines go to the renamed one, and fail once that is deleted.
        rename();
        fs::remove_dir(&folder).unwrap();
        file.write("c\n", UNIX_EPOCH).unwrap();
        assert_eq!(fs::read_to_string(&moved).unwrap(), "a\nb\nc\n");
        fs::remove_file(&moved).unwrap();
        file.write("d\n", UNIX_EPOCH).unwrap_err();
    }

    #[test]
    fn a_rotation_renames_neither_a_link_nor_a_device() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().join(name);
        for (link, target) in [("file", at("a.log")), ("device", "/dev/null".into())] {
            symlink(&target, at(link)).unwrap();
            let mut file = LogFile::open(&options(&at(link), 2), UNIX_EPOCH).unwrap();
            assert_eq!(file.kind == Kind::Regular, link == "file");
            file.write("a\nb\n", UNIX_EPOCH).unwrap();
            assert_eq!(fs::read_link(at(link)).unwrap(), target);
        }
        let read = |name| fs::read_to_string(at(name)).unwrap();
        assert_eq!(["a-0.log", "a.log"].map(read), ["a\n", "b\n"]);
    }

    #[test]
    fn every_name_of_a_standard_stream_stands_for_its_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        symlink("/dev/stderr", &link).unwrap();
        let names = ["/dev/stdout", "/dev/stderr", "/dev/fd/1", "/proc/self/fd/2"];
        for path in names.map(PathBuf::from).into_iter().chain([link]) {
            assert!(inherited(&path).is_some(), "{path:?}");
        }
    }

    #[test]
    fn a_full_socket_is_awaited_and_a_closed_one_leaves_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = LogFile::open(&options(&dir.path().join("a"), 1), UNIX_EPOCH).unwrap();
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        (file.file, file.kind) = (OwnedFd::from(ours).into(), Kind::Inherited);
        let line = [&vec![b'x'; 4 << 20][..], b"\n"].concat();
        let (all, mut taken) = (line.repeat(2), vec![0; line.len() + 1]);
        let reader = thread::spawn(move || theirs.read_exact(&mut taken).unwrap());
        let mut rest = &all[..];
        file.write_lines(&mut rest, UNIX_EPOCH).unwrap_err();
        reader.join().unwrap();
        assert!(rest == line && file.is_within_line);
    }

    #[test]
    fn only_an_exact_mode_overrides_the_umask_and_that_of_an_existing_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        for (mode, expected) in [
            (Mode::Exact(0o666), 0o666),
            (Mode::Default(0o600), 0o666),
            (Mode::Exact(0o640), 0o640),
        ] {
            LogFile::open_with_mode(&options(&path, 1), mode, UNIX_EPOCH).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, expected);
        }
    }

    /// The file is rotated, and only the configured number of old files is kept.
    #[test]
    fn a_file_is_followed_by_another_and_the_oldest_go() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("curia.log");
        for other in ["curia-notes.log", "curia-1.txt"] {
            fs::write(dir.path().join(other), "").unwrap();
        }
        let options = LogFileOptions {
            path: path.clone(),
            bytes_max: Some(4),
            age_max: Duration::from_secs(10),
            older_max: Some(2),
        };
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let mut file = LogFile::open(&options, at(11)).unwrap();
        for (seconds, line) in [
            (11, "a\n"),
            (12, "b\n"),
            (13, "c\n"),
            (23, "d\n"),
            (24, "e\n"),
        ] {
            file.write(line, at(seconds)).unwrap();
        }
        // It was moved away.
        fs::remove_file(&path).unwrap();
        file.write("f\n", at(25)).unwrap();
        file.write("g\n", at(35)).unwrap();
        let mut files: Vec<_> = fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .map(|path| {
                let name = path.file_name().unwrap().to_str().unwrap().to_owned();
                (name, fs::read_to_string(&path).unwrap())
            })
            .collect();
        files.sort();
        let files: Vec<_> = files
            .iter()
            .map(|(name, text)| (&**name, &**text))
            .collect();
        let expected = [
            ("curia-1.txt", ""),
            ("curia-23000000000.log", "c\n"),
            ("curia-35000000000.log", "f\n"),
            ("curia-notes.log", ""),
            ("curia.log", "g\n"),
        ];
        assert_eq!(files, expected);
    }

    #[test]
    fn lines_that_are_written_together_are_divided_between_files() {
        let dir = tempfile::tempdir().unwrap();
        let options = LogFileOptions {
            path: dir.path().join("a.json"),
            bytes_max: Some(4),
            age_max: Duration::MAX,
            older_max: None,
        };
        let mut file = LogFile::open(&options, UNIX_EPOCH).unwrap();
        let mut lines = &b"a\nbbb\nc\nd\ne\n"[..];
        file.write_lines(&mut lines, UNIX_EPOCH).unwrap();
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(
            ["a-0.json", "a-1.json", "a.json"].map(read),
            ["a\nbbb\n", "c\nd\n", "e\n"]
        );
        assert!(lines.is_empty());
    }

    /// If no new file can be opened, lines must not continue into a file that has a rotated name.
    #[test]
    fn a_file_that_cannot_be_followed_keeps_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let [path, older] = ["curia.log", "curia-1.log"].map(|name| dir.path().join(name));
        fs::write(&path, "a\n").unwrap();
        let refused = replace(&path, &older, || -> io::Result<()> {
            Err(io::Error::other("too many open files"))
        });
        assert!(refused.is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "a\n");
        assert!(!older.exists());
    }
}
