//! Finds and reads the configuration files that a command line names.
//!
//! As in Consul, files and directories are read in the order given, and the files of a directory in name
//! order. The extension selects the format unless `-config-format` is set. A file that is neither `.json`
//! nor `.hcl` is skipped with a warning in a directory, and is an error when named directly.

use std::{
    fs,
    path::{Path, PathBuf},
};

use curia_collections::ColdSort;
use curia_config::watched::has_config_extension;
use curia_syntax::{hcl, hcl::Node, hints::json_error};

use super::{ConfigError, tree::Tree};
use crate::format::encoding::decode;

/// The extension of the copy that `curia cluster install` keeps of a file. A number may follow it.
pub(crate) const PREVIOUS: &str = "previous";

/// A language of configuration files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Hcl,
}

impl Format {
    /// Reads `-config-format`.
    pub(super) fn parse(text: &str) -> Result<Self, ConfigError> {
        match text {
            "json" => Ok(Self::Json),
            "hcl" => Ok(Self::Hcl),
            _ => Err(ConfigError(format!(
                "-config-format={text}: must be hcl or json"
            ))),
        }
    }

    /// By the extension, in any case.
    pub(super) fn of(path: &Path) -> Option<Self> {
        Self::parse(&path.extension()?.to_str()?.to_ascii_lowercase()).ok()
    }
}

/// A file or directory of a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Named {
    /// The flag that named it; empty for an argument.
    pub(crate) flag: &'static str,
    /// Which.
    pub(crate) path: PathBuf,
}

impl Named {
    fn shown(&self, path: &Path) -> String {
        match self.flag {
            "" => path.display().to_string(),
            flag => format!("{flag}={}", path.display()),
        }
    }
}

/// Reads what a command line names; gives each file's tree to `take`, in order.
pub(super) fn read(
    named: &Named,
    format: Option<Format>,
    warnings: &mut Vec<String>,
    mut take: impl FnMut(&Path, Tree),
) -> Vec<ConfigError> {
    if !named.path.is_dir() && named.flag != "-config-dir" {
        return match read_file(named, &named.path, format) {
            Ok(tree) => {
                take(&named.path, tree);
                Vec::new()
            }
            Err(error) => vec![error],
        };
    }
    let (files, mut left_out) = match files_of(named, format) {
        Ok(files) => files,
        Err(error) => return vec![error],
    };
    left_out.retain(|path| !is_companion(path));
    if let Some(first) = left_out.first() {
        let others = match left_out.len() {
            1 => String::new(),
            count => format!(" and {} others", count - 1),
        };
        warnings.push(format!(
            "skipping file {}{others}, extension must be .hcl or .json, or config format must be set",
            first.display()
        ));
    }
    let mut errors = Vec::new();
    for path in files {
        match read_file(named, &path, format) {
            Ok(tree) => take(&path, tree),
            Err(error) => errors.push(error),
        }
    }
    errors
}

/// Whether a file is a certificate, a key or a kept copy, which nobody expects to be read as configuration.
fn is_companion(path: &Path) -> bool {
    let name = path.to_string_lossy();
    let extension = name.rsplit('.').find(|it| it.parse::<u64>().is_err());
    matches!(extension, Some("pem" | "crt" | "key" | PREVIOUS))
}

/// The files of a path that was given as an argument: itself, or a directory's that are read.
pub(crate) fn files_at(path: PathBuf) -> Result<Vec<PathBuf>, ConfigError> {
    if !path.is_dir() {
        return Ok(vec![path]);
    }
    files_of(&Named { flag: "", path }, None).map(|(files, _)| files)
}

/// A directory's files by name: those that are read, and those that are not.
fn files_of(
    named: &Named,
    format: Option<Format>,
) -> Result<(Vec<PathBuf>, Vec<PathBuf>), ConfigError> {
    let wrong = |error| {
        ConfigError(format!(
            "{}: cannot read the directory: {error}",
            named.shown(&named.path)
        ))
    };
    let mut paths = Vec::new();
    for entry in fs::read_dir(&named.path).map_err(wrong)? {
        let path = entry.map_err(wrong)?.path();
        // Directories below it are not looked into, as in Consul, and sockets are no files.
        let is_file = match path.metadata() {
            Ok(found) => found.is_file(),
            // Reading it reports the cause.
            Err(error) => error.kind() != std::io::ErrorKind::NotFound,
        };
        if is_file {
            paths.push(path);
        }
    }
    paths.cold_sort();
    let read = |path: &PathBuf| format.is_some() || has_config_extension(path);
    Ok(paths.into_iter().partition(read))
}

fn read_file(named: &Named, path: &Path, format: Option<Format>) -> Result<Tree, ConfigError> {
    let wrong = |why: String| ConfigError(format!("{}: {why}", named.shown(path)));
    let Some(format) = format.or_else(|| Format::of(path)) else {
        return Err(wrong(
            "unknown file format: use the extension .json or .hcl, or set -config-format".into(),
        ));
    };
    let bytes = fs::read(path).map_err(|error| wrong(format!("cannot read the file: {error}")))?;
    let text = decode(&bytes).map_err(wrong)?;
    parse(&text, format).map_err(wrong)
}

/// Reads the text of a file, or of `-hcl`: an object.
pub(super) fn parse(text: &str, format: Format) -> Result<Tree, String> {
    match format {
        Format::Hcl => hcl::parse(text)
            .map(|members| Tree::new(Node::Object(members)))
            .map_err(|why| match opens_as_json(text) {
                true => format!("not JSON: {why}"),
                false => format!("not HCL: {why}"),
            }),
        // As to Consul, an empty file says nothing yet: a reload may find it filled.
        Format::Json if text.trim().is_empty() => Ok(Tree::new(Node::Object(Vec::new()))),
        Format::Json => match serde_json::from_str(text) {
            Ok(object @ Node::Object(_)) => Ok(Tree::new(object)),
            Ok(Node::Null) => Ok(Tree::new(Node::Object(Vec::new()))),
            Ok(_) => Err("must be a JSON object {\"key\": …}".into()),
            Err(error) if is_hcl(text) => Err(format!(
                "not JSON: {error}; it is HCL: use the extension .hcl, or -config-format=hcl"
            )),
            Err(error) => Err(format!("not JSON: {}", json_error(text, &error))),
        },
    }
}

fn opens_as_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

/// Whether a text is valid in HCL's own syntax.
pub(super) fn is_hcl(text: &str) -> bool {
    !opens_as_json(text) && hcl::parse(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(
        named: &Named,
        format: Option<Format>,
    ) -> (Vec<String>, Vec<String>, Vec<ConfigError>) {
        let (mut names, mut warnings) = (Vec::new(), Vec::new());
        let errors = read(named, format, &mut warnings, |path, tree| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            names.push(format!("{name} {}", tree.value));
        });
        (names, warnings, errors)
    }

    #[test]
    fn a_directory_is_read_by_name_and_by_ending() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("b.json", "{\"server\": true}"),
            ("a.hcl", "server = true"),
            ("10.json", "{}"),
            ("9.json", "{}"),
            ("notes.txt", "x = 1"),
            ("README", "x = 2"),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        fs::create_dir(dir.path().join("c.json")).unwrap();
        let named = |flag| Named {
            flag,
            path: dir.path().into(),
        };
        let (names, warnings, errors) = read_all(&named("-config-dir"), None);
        assert_eq!(
            names,
            [
                "10.json {}",
                "9.json {}",
                "a.hcl {\"server\":true}",
                "b.json {\"server\":true}"
            ]
        );
        assert!(errors.is_empty());
        assert_eq!(
            warnings,
            [format!(
                "skipping file {} and 1 others, extension must be .hcl or .json, or config format \
                 must be set",
                dir.path().join("README").display()
            )]
        );
        // Consul takes a directory for a file's flag as well. In one format everything is read; what
        // opens with a brace is JSON to HCL, too.
        let (names, warnings, errors) = read_all(&named("-config-file"), Some(Format::Hcl));
        assert_eq!((names.len(), warnings.len(), errors.len()), (6, 0, 0));
        let (names, _, errors) = read_all(&named("-config-file"), Some(Format::Json));
        assert_eq!((names.len(), errors.len()), (3, 3), "HCL is not JSON");
    }

    /// Consul 1.8.7 starts with an empty file, which may be filled in before a later reload.
    #[test]
    fn an_empty_file_says_nothing_yet() {
        for (text, format) in [
            ("", Format::Json),
            ("\n", Format::Json),
            ("null", Format::Json),
            ("", Format::Hcl),
        ] {
            let tree = parse(text, format).unwrap();
            assert_eq!(tree.value, serde_json::json!({}), "{format:?} {text:?}");
        }
    }

    /// As in Consul, only HCL's parser takes a trailing comma in JSON.
    #[test]
    fn an_error_in_json_names_json() {
        let text = r#"{"server": true,}"#;
        assert!(parse(text, Format::Hcl).is_ok());
        assert_eq!(
            parse(text, Format::Json).unwrap_err(),
            "not JSON: trailing comma at line 1 column 17"
        );
        let error = parse("{", Format::Hcl).unwrap_err();
        assert!(error.starts_with("not JSON: "), "{error}");
        assert_eq!(Format::of(Path::new("A.JSON")), Some(Format::Json));
    }

    #[test]
    fn a_file_says_what_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("curia.conf");
        fs::write(&path, "server = true").unwrap();
        let named = Named {
            flag: "-config-file",
            path: path.clone(),
        };
        let (_, _, errors) = read_all(&named, None);
        assert_eq!(
            errors[0].0,
            format!(
                "-config-file={}: unknown file format: use the extension .json or .hcl, or set \
                 -config-format",
                path.display()
            )
        );
        let (names, ..) = read_all(&named, Some(Format::Hcl));
        assert_eq!(names, ["curia.conf {\"server\":true}"]);
        let (_, _, errors) = read_all(&named, Some(Format::Json));
        assert!(
            errors[0]
                .0
                .ends_with("; it is HCL: use the extension .hcl, or -config-format=hcl"),
            "{}",
            errors[0]
        );
    }
}
