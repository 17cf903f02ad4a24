//! Writes and rotates a log file: that of `log_file`, or the audit log.
//!
//! As in Consul, lines go to a file with a fixed name. When it is large or old enough, it is renamed with
//! a timestamp and a new one is started. The configured number of old files is kept. If the file was
//! moved away, it is recreated at the next rotation.

use std::{
    ffi::OsStr,
    fs,
    fs::{File, OpenOptions},
    io,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use crate::options::LogFileOptions;

/// The file that lines are written to.
pub struct LogFile {
    options: LogFileOptions,
    mode: u32,
    file: File,
    begun: SystemTime,
    bytes: u64,
}

impl LogFile {
    /// Opens the file for appending, or creates it.
    pub fn open(options: &LogFileOptions, now: SystemTime) -> io::Result<Self> {
        Self::open_with_mode(options, 0o640, now)
    }

    /// As [`Self::open`], with the permission bits of new files. The umask applies.
    pub fn open_with_mode(
        options: &LogFileOptions,
        mode: u32,
        now: SystemTime,
    ) -> io::Result<Self> {
        let file = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(mode)
            .open(&options.path)?;
        Ok(Self {
            bytes: file.metadata()?.len(),
            options: options.clone(),
            mode,
            file,
            begun: now,
        })
    }

    /// Writes a line, to another file if it is time for one.
    pub fn write(&mut self, line: &str, now: SystemTime) -> io::Result<()> {
        self.rotate_if_due(now);
        self.bytes += line.len() as u64;
        self.file.write_all(line.as_bytes())
    }

    /// Writes whole lines, as many at once as the file may take. After an error, `lines` holds those that were not
    /// written, and the file no part of them.
    pub fn write_lines(&mut self, lines: &mut &[u8], now: SystemTime) -> io::Result<()> {
        while !lines.is_empty() {
            self.rotate_if_due(now);
            let room =
                (self.options.bytes_max).map_or(u64::MAX, |max| max.saturating_sub(self.bytes));
            let last = room.clamp(1, lines.len() as u64) as usize - 1;
            let to_end = lines[last..].iter().position(|byte| *byte == b'\n');
            let (some, rest) = lines.split_at(to_end.map_or(lines.len(), |more| last + more + 1));
            let length = self.file.metadata()?.len();
            if let Err(error) = self.file.write_all(some) {
                // This fails for a pipe, which has nothing to take back.
                let _ = self.file.set_len(length);
                return Err(error);
            }
            self.bytes += some.len() as u64;
            *lines = rest;
        }
        Ok(())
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
        let (begin, end) = self.around_time();
        let path = &self.options.path;
        // Lines that are written together may fill several files at one time.
        let mut names =
            (time.as_nanos()..).map(|ns| path.with_file_name(format!("{begin}{ns}{end}")));
        let older = names.find(|it| !it.exists()).expect("the range has no end");
        *self = replace(path, &older, || {
            Self::open_with_mode(&self.options, self.mode, now)
        })?;
        self.remove_oldest()
    }

    /// What stands before and behind the time in the names of older files.
    fn around_time(&self) -> (String, String) {
        let path = &self.options.path;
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

    fn remove_oldest(&self) -> io::Result<()> {
        let Some(older_max) = self.options.older_max else {
            return Ok(());
        };
        let (begin, end) = self.around_time();
        let is_older = |path: &PathBuf| {
            let name = path.file_name().and_then(|name| name.to_str());
            let time = name.and_then(|name| name.strip_prefix(&*begin)?.strip_suffix(&*end));
            time.is_some_and(|time| !time.is_empty() && time.bytes().all(|b| b.is_ascii_digit()))
        };
        let folder = match self.options.path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        let mut older = Vec::new();
        for entry in fs::read_dir(folder)? {
            older.extend(Some(entry?.path()).filter(is_older));
        }
        older.sort();
        let gone = older.len().saturating_sub(older_max);
        older[..gone].iter().try_for_each(fs::remove_file)
    }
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
    use std::time::Duration;

    use super::*;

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
