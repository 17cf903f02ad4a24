//! Fuzzes `curia import-agent`: an agent can load every file that the import writes.
//!
//! The input's lines are Consul's files of a service, a check and a check's status.

use curia_registry::local::{Local, Place};

/// Converts and loads.
pub fn run(data: &[u8]) {
    let mut lines = data.split(|byte| *byte == b'\n');
    let files = curia_cli::fuzz::import_agent([(); 3].map(|()| lines.next().unwrap_or_default()));
    let (mut local, mut loaded) = (Local::new("n1"), 0);
    for (folder, name) in Place::FOLDERS.iter().enumerate() {
        let is_inside = |path: &str| {
            let (parent, file) = path.rsplit_once('/').expect("a folder");
            parent == *name && !file.starts_with('.')
        };
        for (_, bytes) in files.iter().filter(|(path, _)| is_inside(path)) {
            let result = local.load(folder, bytes, 5, 1_700_000_000_000);
            result.unwrap_or_else(|why| panic!("{}: {why}", String::from_utf8_lossy(bytes)));
            loaded += 1;
        }
    }
    assert_eq!(loaded, files.len(), "a file lies outside the folders");
}
