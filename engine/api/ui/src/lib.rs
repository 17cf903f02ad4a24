//! The static files of the dashboard, embedded in the binary.
//!
//! The files in `assets/` are served as they are, so a build needs no Node. They call only the public HTTP API,
//! with the user's token. `scripts/test-ui` checks their types and tests them in a browser.
//!
//! Internal to curia: this API may change in any release.

/// Allows only the dashboard's own files and origin, and forbids every DOM API that parses a string as markup.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// A file of the dashboard.
#[derive(Debug)]
pub struct Asset {
    /// The path below `/ui/`.
    pub path: &'static str,
    /// The value of `Content-Type`.
    pub content_type: &'static str,
    /// The content.
    pub bytes: &'static [u8],
}

macro_rules! assets {
    ($($content_type:literal => [$($path:literal,)+],)+) => {
        &[$($(Asset {
            path: $path,
            content_type: $content_type,
            bytes: include_bytes!(concat!("../assets/", $path)),
        },)+)+]
    };
}

static ASSETS: &[Asset] = assets! {
    "text/html; charset=utf-8" => ["index.html",],
    "text/css; charset=utf-8" => ["style.css",],
    "image/svg+xml" => ["icon.svg",],
    "text/javascript; charset=utf-8" => [
        "access/fields.js",
        "access/form.js",
        "access/kinds.js",
        "access/token.js",
        "api.js",
        "diff.js",
        "dom.js",
        "downloads.js",
        "editor.js",
        "format.js",
        "health.js",
        "key-search.js",
        "key-writes.js",
        "kv.js",
        "landing.js",
        "lifetime.js",
        "live.js",
        "locks.js",
        "login.js",
        "main.js",
        "pages/access.js",
        "pages/clients.js",
        "pages/cluster.js",
        "pages/deleted.js",
        "pages/ended.js",
        "pages/events.js",
        "pages/folder.js",
        "pages/history.js",
        "pages/key.js",
        "pages/nodes.js",
        "pages/services.js",
        "pages/sessions.js",
        "pages/usage.js",
        "plot.js",
        "resources.js",
        "restore.js",
        "routes.js",
        "shell.js",
        "status.js",
        "texts.js",
        "top.js",
        "types.js",
        "widgets.js",
    ],
};

/// Finds the file at a path below `/ui/`. The empty path is the page itself.
pub fn asset(path: &str) -> Option<&'static Asset> {
    let path = if path.is_empty() { "index.html" } else { path };
    ASSETS.iter().find(|asset| asset.path == path)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn every_file_in_assets_is_embedded() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("assets");
        let mut folders = vec![root.clone()];
        let mut files = 0;
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
                assert!(asset(name).is_some(), "add {name} to ASSETS");
                files += 1;
            }
        }
        assert_eq!(files, ASSETS.len());
    }
}
