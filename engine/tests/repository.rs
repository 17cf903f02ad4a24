//! Checks the rules of the repository that the compiler does not check.

mod old_releases;
mod repository_levels;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The top-level modules of the crates that are grouped into folders, from bottom to top. A module
/// imports only from those before it. Between crates, Cargo enforces the order.
const MODULE_ORDER: [(&str, &str); 4] = [
    (
        "datapath",
        "reply transport driver routing link_routes rpc services",
    ),
    (
        "server",
        "startup wan leader watch_handlers ignored_settings reload signals executor standby start",
    ),
    (
        "http",
        "error connection request auth response handler endpoints validate lookup dispatch serve beyond_limit serve_connection serve_link support fuzz",
    ),
    (
        "cli",
        "error format process logging client watch config commands flags args help name fuzz",
    ),
];

/// Crates that name no runtime, socket, thread, clock or random source.
const SANS_IO: [&str; 14] = [
    "budget",
    "shard",
    "migration",
    "membership",
    "consensus",
    "snapshot",
    "wal",
    "query",
    "archive",
    "definitions",
    "fsm",
    "state",
    "acl",
    "syntax",
];

/// What those crates must not name.
const OUTSIDE: [&str; 11] = [
    "glommio",
    "curia_runtime",
    "curia_io::random",
    "std::net",
    "std::thread",
    "Instant::now",
    "SystemTime",
    "std::fs",
    "rand::",
    "getrandom",
    "hyper",
];

fn root() -> PathBuf {
    let engine = Path::new(env!("CARGO_MANIFEST_DIR"));
    engine.parent().expect("the workspace").to_owned()
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The files with this extension below these folders.
fn files(folders: &[&str], extension: &str) -> Vec<PathBuf> {
    let mut left: Vec<PathBuf> = folders.iter().map(|folder| root().join(folder)).collect();
    let mut found = Vec::new();
    while let Some(path) = left.pop() {
        if path.is_dir() && !path.ends_with("target") {
            left.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if path.extension().is_some_and(|its| its == extension) {
            found.push(path);
        }
    }
    assert!(!found.is_empty(), "{folders:?} have no .{extension} files");
    found
}

fn rust_files() -> Vec<PathBuf> {
    files(&["engine", "wire", "bench"], "rs")
}

/// Whether a file holds tests only.
fn is_test_file(path: &Path) -> bool {
    let inside = path.strip_prefix(root()).expect("it is in the workspace");
    inside
        .iter()
        .any(|part| part == "tests" || part == "tests.rs")
}

/// The folders of the internal crates.
fn crates() -> Vec<PathBuf> {
    let manifest = read("Cargo.toml");
    let paths = manifest.split("path = \"engine/").skip(1);
    let paths = paths.filter_map(|rest| rest.split('"').next());
    paths.map(|path| root().join("engine").join(path)).collect()
}

fn source_folder(name: &str) -> PathBuf {
    let folder = crates().into_iter().find(|path| path.ends_with(name));
    folder.expect("an internal crate").join("src")
}

/// Each source file of an internal crate, without its comments and tests.
fn sources(name: &str) -> Vec<(PathBuf, String)> {
    let mut all = files(&[source_folder(name).to_str().unwrap()], "rs");
    all.retain(|path| !is_test_file(path));
    let code = |path: PathBuf| {
        let text = read(&path);
        let shipped = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let lines = shipped.lines().filter_map(|line| line.split("//").next());
        (path, lines.collect::<Vec<_>>().join("\n"))
    };
    all.into_iter().map(code).collect()
}

/// The first segment of each path that follows `prefix`, also inside the braces of a `use`.
fn named_after<'c>(code: &'c str, prefix: &str) -> Vec<&'c str> {
    let word = |text: &'c str| {
        let mut words = text
            .trim_start()
            .split(|c: char| c != '_' && !c.is_alphanumeric());
        words.next().unwrap_or_default()
    };
    let mut names = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let rest = &code[at + prefix.len()..];
        if !rest.starts_with('{') {
            names.push(word(rest));
            continue;
        }
        let mut depth = 0;
        for (at, c) in rest.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, '{' | ',') => names.push(word(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names
}

#[test]
fn imports_are_found_in_paths_and_in_braces() {
    let code = "use crate::{a::{x, y}, b};\nlet _ = crate::c::f(d, e);";
    assert_eq!(named_after(code, "crate::"), ["a", "b", "c"]);
}

#[test]
fn modules_import_only_from_those_below() {
    let mut wrong = Vec::new();
    for (name, order) in MODULE_ORDER {
        let position = |module: &str| order.split(' ').position(|known| known == module);
        for (path, code) in sources(name) {
            let inside = path.strip_prefix(source_folder(name));
            let inside = inside.unwrap().with_extension("");
            let parts: Vec<_> = inside.iter().filter(|part| *part != "mod").collect();
            let module = parts[0].to_str().unwrap();
            if module == "lib" {
                continue;
            }
            let own = position(module)
                .unwrap_or_else(|| panic!("{name}::{module} is not in MODULE_ORDER"));
            for prefix in ["crate::", &"super::".repeat(parts.len())] {
                let imported = named_after(&code, prefix).into_iter();
                let above = imported.filter(|other| position(other) > Some(own));
                wrong.extend(above.map(|other| format!("{} imports {other}", path.display())));
            }
        }
    }
    assert!(wrong.is_empty(), "imports from above: {wrong:#?}");
}

#[test]
fn the_core_names_no_runtime() {
    let mut wrong = Vec::new();
    for (path, code) in SANS_IO.into_iter().flat_map(sources) {
        let named = OUTSIDE.iter().filter(|name| code.contains(**name));
        wrong.extend(named.map(|name| format!("{}: {name}", path.display())));
    }
    assert!(wrong.is_empty(), "sans-io code names {wrong:#?}");
}

/// The second argument of each `Result<T, E>`, and the value of each associated type `Error`.
fn error_types(code: &str) -> Vec<&str> {
    let of_results = code.match_indices("Result<");
    let of_results = of_results.map(|(at, open)| second_argument(&code[at + open.len()..]));
    let associated = code.split("type Error =").skip(1);
    let associated = associated.map(|rest| rest.split(';').next());
    let types = of_results.chain(associated).flatten();
    types.map(str::trim).collect()
}

/// The second of the type arguments with which `code` begins.
fn second_argument(code: &str) -> Option<&str> {
    let mut depth = 0;
    let mut start = None;
    for (at, letter) in code.char_indices() {
        match letter {
            '>' if code[..at].ends_with('-') => {}
            ',' if depth == 0 && start.is_none() => start = Some(at + 1),
            ',' | '>' if depth == 0 => return Some(&code[start?..at]),
            '<' | '(' | '[' => depth += 1,
            '>' | ')' | ']' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[test]
fn error_types_are_found_in_nested_and_wrapped_results() {
    let code = "io::Result<Map<A, B>>; Result<\n Result<(C, D), E>,\n F,\n>; Result<fn() -> G, H>; type Error = I;";
    assert_eq!(error_types(code), ["F", "E", "H", "I"]);
}

/// A `String` says neither what has failed nor which failures a caller must expect.
#[test]
fn no_error_of_store_or_raft_is_a_string() {
    let mut wrong = files(&["engine/store", "engine/raft"], "rs");
    wrong.retain(|path| error_types(&read(path)).contains(&"String"));
    assert!(wrong.is_empty(), "use a typed error instead: {wrong:#?}");
}

/// The print macros panic if their stream cannot be written, as on a full disk.
#[test]
fn the_product_uses_no_print_macro() {
    let mut product = crates();
    product.retain(|path| !path.starts_with(root().join("engine/testing")));
    let mut wrong = Vec::new();
    for (path, code) in product.iter().flat_map(|it| sources(it.to_str().unwrap())) {
        // Only tests call the pins of mutants.
        if (code.contains("print!(") || code.contains("println!("))
            && !path.ends_with("mutant/pins.rs")
        {
            wrong.push(path);
        }
    }
    assert!(wrong.is_empty(), "log or use `write!` instead: {wrong:#?}");
}

/// Code that calls an executor itself panics on the other one.
#[test]
fn only_the_runtime_names_an_executor() {
    // The asynchronous client runs on its caller's glommio executor, as do its tests.
    let may_name = |path: &Path, text: &str| {
        let is_in = |folder| path.starts_with(root().join(folder));
        is_in("engine/base/runtime")
            || is_in("engine/client")
            || is_in("engine/tests") && (text.contains("client::") || is_in(CLIENT_TESTS))
    };
    const CLIENT_TESTS: &str = "engine/tests/without_cluster";
    let paths = ["glommio", "async_task"].map(|name| format!("{name}::"));
    let mut wrong = rust_files();
    wrong.retain(|path| {
        let text = read(path);
        paths.iter().any(|it| text.contains(it)) && !may_name(path, &text)
    });
    assert!(wrong.is_empty(), "use curia_runtime instead: {wrong:#?}");
}

#[test]
fn every_file_opens_with_a_statement() {
    let mut wrong = rust_files();
    wrong.retain(|path| {
        let text = read(path);
        let first = text.lines().next().unwrap_or_default();
        !(path.ends_with("generated.rs") || first.starts_with("//! ") && first.ends_with('.'))
    });
    assert!(
        wrong.is_empty(),
        "the first line must be a `//!` sentence that names the thing: {wrong:#?}"
    );
}

#[test]
fn internal_crates_say_that_they_are_internal() {
    let crates = crates();
    assert!(crates.len() > SANS_IO.len());
    for path in crates.iter().filter(|path| !path.ends_with("client/tokio")) {
        // `curia-client` can be published only together with what it needs.
        let needed = ["client/core", "base/encoding", "base/tls"];
        let is_needed = needed.iter().any(|folder| path.ends_with(folder));
        let is_marked = read(path.join("src/lib.rs")).contains("//! Internal to curia")
            && read(path.join("Cargo.toml")).contains("publish = false") != is_needed;
        assert!(is_marked, "{}", path.display());
    }
}

#[test]
fn groups_of_crates_depend_only_on_earlier_groups() {
    let groups = [
        "base", "client", "store", "raft", "api", "process", "testing",
    ];
    let position = |folder: &Path| {
        let is_in = |group: &&str| folder.starts_with(root().join("engine").join(group));
        groups.iter().position(is_in).expect("a known group")
    };
    for folder in crates() {
        let manifest = read(folder.join("Cargo.toml"));
        let shipped = manifest.split("[dev-dependencies]").next().unwrap();
        let names = named_after(shipped, "\ncuria-").into_iter();
        for name in names.filter(|name| *name != "wire") {
            assert!(
                position(&source_folder(name)) <= position(&folder),
                "{} depends on {name}",
                folder.display()
            );
        }
    }
}

#[test]
fn links_between_documents_resolve() {
    let mut pages = files(&["docs", "bench", "perf-reports"], "md");
    pages.extend(
        [
            "README.md",
            "ARCHITECTURE.md",
            "CHANGELOG.md",
            "CONTRIBUTING.md",
            "SECURITY.md",
        ]
        .map(|page| root().join(page)),
    );
    let mut wrong = Vec::new();
    for page in pages {
        for link in read(&page).split("](").skip(1) {
            let target = link.split([')', '#']).next().unwrap_or_default();
            if !target.contains("://") && !page.parent().unwrap().join(target).exists() {
                wrong.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "broken links: {wrong:#?}");
}

#[test]
fn every_limit_is_named_by_a_test() {
    let limits = read("wire/frames/src/limits.rs");
    let names: Vec<&str> = limits
        .lines()
        .filter_map(|line| line.strip_prefix("pub const "))
        .filter_map(|rest| rest.split(':').next())
        .collect();
    assert!(names.len() > 10, "the table of limits was not understood");
    let tests: String = rust_files()
        .iter()
        .filter_map(|path| {
            let text = fs::read_to_string(path).ok()?;
            if is_test_file(path) {
                return Some(text);
            }
            text.split_once("#[cfg(test)]")
                .map(|(_, tests)| tests.to_owned())
        })
        .collect();
    let untested: Vec<&&str> = names
        .iter()
        .filter(|name| !tests.contains(**name))
        .collect();
    assert!(
        untested.is_empty(),
        "limits that no test reaches: {untested:?}"
    );
}

#[test]
fn the_top_level_is_what_it_should_be() {
    let packages = [
        "Cargo.toml",
        "engine",
        "wire",
        "bench",
        "perf-reports",
        "scripts",
        "docs",
    ];
    let documents = [
        "README.md",
        "ARCHITECTURE.md",
        "LICENSE",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
    ];
    let usual = [
        "Cargo.lock",
        ".gitignore",
        ".ci",
        ".github",
        ".cargo",
        "rust-toolchain.toml",
        "rustfmt.toml",
        "clippy.toml",
    ];
    let mut git = Command::new("git");
    let tracked = git.args(["ls-files", "-z"]).current_dir(root()).output();
    let tracked = String::from_utf8(tracked.expect("git starts").stdout).unwrap();
    assert!(!tracked.is_empty(), "git lists no file");
    for path in tracked.split_terminator('\0') {
        let name = path.split('/').next().unwrap_or(path);
        let known = packages
            .iter()
            .chain(&documents)
            .chain(&usual)
            .any(|known| *known == name);
        assert!(known, "{name} does not belong at the top level");
    }
    for needed in packages.iter().chain(&documents) {
        assert!(root().join(needed).exists(), "{needed} is missing");
    }
}

/// Cargo does not look for test files by itself (`autotests`): one that no program names would never run.
#[test]
fn every_test_file_belongs_to_a_program() {
    let tests = root().join("engine/tests");
    let programs = ["servers.rs", "protocols.rs", "repository.rs"];
    let programs = programs.map(|name| read(tests.join(name))).concat();
    let manifest = read("engine/Cargo.toml");
    for file in files(&["engine/tests"], "rs") {
        let inside = file.strip_prefix(&tests).unwrap().with_extension("");
        let known = match Vec::from_iter(inside.to_str().unwrap().split('/'))[..] {
            [name] => manifest.contains(&format!("name = \"{name}\"")),
            [folder, "mod"] => programs.contains(&format!("mod {folder};")),
            [_, name] => read(file.with_file_name("mod.rs")).contains(&format!("mod {name};")),
            _ => continue,
        };
        assert!(known, "{} is in no test program", file.display());
    }
}

/// The packages that a build with these arguments compiles, each in this format of `cargo tree`.
fn compiled(arguments: &str, format: &str) -> BTreeSet<String> {
    packages("normal,build", arguments, format)
}

/// The same along these kinds of edges.
fn packages(edges: &str, arguments: &str, format: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "tree", "--locked", "--edges", edges, "--prefix", "none", "--format",
    ]);
    cargo.arg(format).args(arguments.split(' '));
    let output = cargo.current_dir(root()).output().expect("cargo starts");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout).expect("UTF-8");
    text.lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn the_benchmarks_share_the_build_of_the_server() {
    let (server, bench) = (
        compiled("-p engine", "{p} {f}"),
        compiled("-p bench", "{p} {f}"),
    );
    let rebuilt: Vec<_> = server.difference(&bench).collect();
    assert!(server.len() > 100);
    assert!(
        rebuilt.is_empty(),
        "bench gives these other features; add them in engine/Cargo.toml: {rebuilt:#?}"
    );
}

#[test]
fn plain_cargo_covers_the_product_and_builds_no_planted_faults() {
    let selected = packages("normal", "--depth 0", "{p}");
    for folder in crates() {
        let is_selected = |line: &String| line.contains(&format!("({})", folder.display()));
        assert!(
            selected.iter().any(is_selected),
            "add {} to default-members",
            folder.display()
        );
    }
    let built = compiled("--offline", "{lib} {f}");
    assert!(
        built.iter().any(|it| it.trim() == "curia_fault"),
        "{built:#?}"
    );
    assert!(
        !built.iter().any(|it| it.contains("simulation")),
        "{built:#?}"
    );
}

#[test]
fn the_tests_of_the_product_share_the_build_of_the_workspace() {
    let tested = |arguments| packages("normal,build,dev", arguments, "{p} {f}");
    let (workspace, product) = (tested("--workspace"), tested("--offline"));
    let rebuilt = Vec::from_iter(product.difference(&workspace));
    assert!(product.len() > 100);
    assert!(
        rebuilt.is_empty(),
        "the workspace gives these more features; add them to the dev-dependencies of engine/Cargo.toml: {rebuilt:#?}"
    );
}

#[test]
fn the_client_builds_without_the_server() {
    let mut own = compiled("-p engine --no-default-features", "{lib}");
    own.retain(|name| name.starts_with("curia_"));
    let expected = [
        "curia_client_core",
        "curia_encoding",
        "curia_native",
        "curia_tls",
        "curia_wire",
    ];
    assert_eq!(Vec::from_iter(own), expected);
}

#[test]
fn the_tokio_client_builds_without_the_server_and_glommio() {
    let mut all = compiled("-p curia-client", "{lib}");
    all.retain(|name| name.starts_with("curia_") || ["glommio", "wire"].contains(&&**name));
    let expected = [
        "curia_client",
        "curia_client_core",
        "curia_encoding",
        "curia_tls",
        "curia_wire",
    ];
    assert_eq!(Vec::from_iter(all), expected);
}

#[test]
fn crates_do_not_depend_on_the_layers_that_they_avoid() {
    for (name, avoided) in [
        ("dns", "http"),
        ("cli", "shard"),
        ("cli", "query"),
        ("membership", "query"),
        ("registry", "query"),
        ("http", "shard"),
        ("datapath", "admin"),
    ] {
        let below = compiled(&format!("-p curia-{name}"), "{lib}");
        assert!(
            below.contains("wire") && !below.contains(&format!("curia_{avoided}")),
            "{name} depends on {avoided}"
        );
    }
}

#[test]
fn the_server_contains_only_crates_with_accepted_licences() {
    let allowed = "Apache-2.0 MIT ISC BSD-2-Clause BSD-3-Clause Zlib Unicode-3.0 CDLA-Permissive-2.0 BSL-1.0 MPL-2.0+";
    let is_allowed = |choice: &str| {
        let mut names = choice.split([' ', '/', '(', ')']);
        names.any(|name| allowed.split(' ').any(|it| it == name))
    };
    let mut others = compiled("-p engine", "{p}: {l}");
    others.retain(|line| {
        let (_, licence) = line.rsplit_once(": ").unwrap_or_default();
        !licence.split(" AND ").all(is_allowed)
    });
    assert!(others.is_empty(), "{others:#?}");
}

#[test]
fn the_packages_have_a_licence_notice_for_each_linked_crate() {
    let notices = read("scripts/packaging/THIRD-PARTY-LICENSES");
    let mut missing = packages("normal,no-proc-macro", "-p engine", "{p}");
    // Our own crates are listed with their paths.
    missing.retain(|name| !name.contains(" (/") && !notices.contains(&format!("\n{name}: ")));
    assert!(
        missing.is_empty(),
        "run scripts/regen-licenses: {missing:?}"
    );
}

#[test]
fn only_the_table_of_releases_names_their_commits() {
    let table = read("docs/reference/compatibility.md");
    let cells = table
        .lines()
        .filter_map(|line| line.strip_prefix("| 0.")?.split(" | ").nth(1));
    let commits: Vec<&str> = cells
        .filter(|cell| cell.len() == 8 && !cell.contains(' '))
        .collect();
    assert!(commits.len() >= 2, "the table was not understood");
    let mut texts = [rust_files(), files(&["docs"], "md")].concat();
    texts.extend(["README.md", "ARCHITECTURE.md", "CHANGELOG.md"].map(|page| root().join(page)));
    for path in texts {
        let (text, allowed) = (read(&path), usize::from(path.ends_with("compatibility.md")));
        for commit in &commits {
            assert_eq!(
                text.matches(commit).count(),
                allowed,
                "{commit} in {}",
                path.display()
            );
        }
    }
}

/// The frozen texts, which are the only ones of ours that code may compare.
const TEXTS: &str = "wire/frames/src/texts.rs";

/// The prose that code compares and that is no message of ours: a file, and the start of the text or constant.
const FOREIGN_TEXTS: &[(&str, &str)] = &[
    // serde's errors.
    ("syntax/src/hints.rs", "invalid escape"),
    ("endpoints/txn/mod.rs", "unknown field"),
    ("export/src/entry.rs", " at line "),
    // The errors of the regex crate, of the standard library and of the browser.
    ("go_regex/mod.rs", "error: "),
    ("agent/src/check_runner.rs", " (os error"),
    ("access/kinds.js", "exec"),
    // The name of a flag.
    ("config/warnings.rs", "-set "),
    // File formats and protocols.
    ("agent/metrics.rs", "btime "),
    ("connection/request_target.rs", " HTTP/1."),
    ("request/class.rs", "GET "),
    ("tls/src/pem.rs", "-----"),
    ("s3/http.rs", "<Error "),
    ("ui/src/lib.rs", "text/"),
    // The names of a certificate and of checks.
    ("tls/src/auto_encrypt.rs", "CA_NAME"),
    ("catalog/agents.rs", "CHECK_NAME"),
    ("snapshot/agent/health.rs", "ALIVE"),
    // The flags of go-sockaddr's templates.
    ("config/templates.rs", "global unicast"),
    ("config/templates.rs", "link-local unicast"),
];

/// The operations of Rust and JavaScript that compare a text, or search in it.
const COMPARISONS: &str = ".contains( .starts_with( .ends_with( .strip_prefix( .strip_suffix( .trim_start_matches( \
    .trim_end_matches( .find( .rfind( .split( .split_once( .rsplit_once( .includes( .startsWith( \
    .endsWith( .indexOf( .match( .search( == !=";

/// Whether a text has words and spaces, unlike a key, a path or a name. A continued line's indentation is no part of it.
fn is_prose(text: &str) -> bool {
    let mut continued = text.split("\\\n");
    let first = continued.next();
    let mut lines = first.into_iter().chain(continued.map(str::trim_start));
    lines.any(|line| line.contains(' ')) && text.contains(char::is_alphabetic)
}

/// The content of the string literal that `code` starts with, up to its first quote.
fn literal(code: &str) -> Option<&str> {
    let code = code.trim_start_matches("format!(").trim_start();
    let code = code.trim_start_matches(['b', 'r', '#']);
    code.strip_prefix(['"', '`'])?.split(['"', '`']).next()
}

/// Whether `code` ends with the name of a message.
fn ends_with_message(code: &str) -> bool {
    let views = [".0", ".as_str()", ".to_string()", ".trim()"];
    let code = views
        .iter()
        .fold(code, |code, view| code.trim_end_matches(view));
    let name = code
        .rsplit(|c: char| c != '_' && !c.is_alphanumeric())
        .next();
    let names = [
        "message", "why", "error", "failure", "refusal", "reason", "problem", "cause",
    ];
    name.is_some_and(|name| names.contains(&name))
}

/// The names and values of the string constants in Rust or JavaScript.
fn text_constants(code: &str) -> impl Iterator<Item = (&str, &str)> {
    code.split("const ").skip(1).filter_map(|rest| {
        let (declared, value) = rest.split_once('=')?;
        let name = declared.split(':').next()?.trim();
        let is_constant = name.chars().all(|c| c == '_' || c.is_ascii_uppercase());
        Some((name, literal(value.trim_start()).filter(|_| is_constant)?))
    })
}

fn prose_constants(code: &str) -> impl Iterator<Item = &str> {
    text_constants(code).filter_map(|(name, text)| is_prose(text).then_some(name))
}

/// What `code` compares that looks like a message: prose, as a literal or as one of `prose_constants`, and any text or
/// pattern that a message is searched for. The constants of the module `texts` do not count.
fn compared_messages<'c>(code: &'c str, prose_constants: &BTreeSet<&str>) -> Vec<&'c str> {
    let mut found = Vec::new();
    for (at, operation) in COMPARISONS.split(' ').flat_map(|it| code.match_indices(it)) {
        let line = code[..at].rsplit('\n').next().unwrap_or_default();
        if line.replace("\\\"", "").matches('"').count() % 2 == 1 {
            // It is part of a string.
            continue;
        }
        let before = code[..at].trim_end();
        let after = code[at + operation.len()..].trim_start_matches(['=', '&', '*', ' ', '\n']);
        let mut path = after.split(|c: char| !"_:.".contains(c) && !c.is_alphanumeric());
        let path = path.next().unwrap_or_default();
        let name = path.rsplit([':', '.']).next().unwrap_or_default();
        let is_frozen = path.split([':', '.']).any(|part| part == "texts");
        let is_message = ends_with_message(before);
        let on_left = before
            .strip_suffix('"')
            .and_then(|it| it.rsplit('"').next());
        found.extend(on_left.filter(|text| is_prose(text) && operation.ends_with('=')));
        match literal(after) {
            Some(text) if is_prose(text) || is_message && text.contains(char::is_alphanumeric) => {
                found.push(text)
            }
            None if !is_frozen && prose_constants.contains(name) => found.push(name),
            None if is_message && after.starts_with('/') => found.push(operation),
            _ => {}
        }
    }
    for method in ["exec", "test", "is_match", "captures"] {
        for call in code.split(&format!(".{method}(")).skip(1) {
            let argument = call.split(')').next().unwrap_or_default();
            found.extend(ends_with_message(argument).then_some(method));
        }
    }
    for (pattern, _) in code.lines().filter_map(|line| line.split_once(" =>")) {
        let pattern = pattern
            .trim()
            .trim_start_matches("Some(")
            .trim_start_matches("Err(");
        found.extend(literal(pattern).filter(|text| is_prose(text)));
    }
    found
}

#[test]
fn comparisons_with_messages_are_found_in_rust_and_javascript() {
    let compared = |code: &'static str| compared_messages(code, &prose_constants(code).collect());
    for (code, text) in [
        (r#"what.ends_with("is already held")"#, "is already held"),
        (r#"match why.starts_with("403") {"#, "403"),
        ("error.to_string()\n    .contains(\n \"gone\")", "gone"),
        (r#"body == b"No leader""#, "No leader"),
        ("body == \"No \\\n  leader\"", "No \\\n  leader"),
        (r#""No leader" != text"#, "No leader"),
        (r#"Some("No leader") => retry(),"#, "No leader"),
        (
            r#"const GONE: &str = "is gone"; text.contains(GONE)"#,
            "GONE",
        ),
        (r#"error.message === "ACL not found""#, "ACL not found"),
        ("/lacks (.+)/s.exec(error.message)", "exec"),
        ("message.match(/lacks/)", ".match("),
    ] {
        assert_eq!(compared(code), [text], "{code}");
    }
    for code in [
        r#"const GONE: &str = "is gone"; why.contains(texts::GONE) || why === texts.GONE"#,
        r#"path.starts_with("/v1/") && line.split(" ").count() == 2"#,
        r#"Kind::Gone => "is gone","#,
        "body == b\"Name\\\n  Node\"",
        r#"say("==> Saved it"); say("more")"#,
    ] {
        assert!(compared(code).is_empty(), "{code}");
    }
}

/// A message can be reworded only if no code depends on it.
#[test]
fn no_code_decides_by_the_text_of_our_messages() {
    let mut paths = files(&["engine", "wire"], "rs");
    paths.extend(files(&["engine/api/ui/assets"], "js"));
    let supports_tests = |path: &Path| {
        path.strip_prefix(root())
            .unwrap()
            .iter()
            .any(|part| part == "testing" || part == "fault_tests")
    };
    paths.retain(|path| !is_test_file(path) && !supports_tests(path));
    let shipped = |path: &PathBuf| {
        let text = read(path);
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let is_comment = |line: &str| {
            ["//", "/*", "* "]
                .iter()
                .any(|it| line.trim_start().starts_with(it))
        };
        Vec::from_iter(code.lines().filter(|line| !is_comment(line))).join("\n")
    };
    let codes: Vec<String> = paths.iter().map(shipped).collect();
    let prose: BTreeSet<&str> = codes
        .iter()
        .flat_map(|code| prose_constants(code))
        .collect();
    let (mut wrong, mut unused) = (Vec::new(), FOREIGN_TEXTS.to_vec());
    for (path, code) in paths.iter().zip(&codes) {
        // A file's own constant hides the others of its name.
        let mut prose = prose.clone();
        for declaration in code.split("const ").skip(1) {
            prose.remove(declaration.split([':', ' ']).next().unwrap_or_default());
        }
        prose.extend(prose_constants(code));
        for text in compared_messages(code, &prose) {
            let is_it =
                |(file, start): &(&str, &str)| path.ends_with(file) && text.starts_with(start);
            unused.retain(|foreign| !is_it(foreign));
            if !FOREIGN_TEXTS.iter().any(is_it) {
                wrong.push(format!("{}: {text}", path.display()));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "decide by a status, a typed error or a header. A text of Consul or of an earlier release belongs in {TEXTS}, \
         and that of another program in FOREIGN_TEXTS: {wrong:#?}"
    );
    assert!(unused.is_empty(), "no code compares {unused:#?}");
}

#[test]
fn the_dashboard_has_copies_of_the_frozen_texts() {
    let (frozen, copies) = (read(TEXTS), read("engine/api/ui/assets/texts.js"));
    let frozen: BTreeSet<_> = text_constants(&frozen).collect();
    let copies: BTreeSet<_> = text_constants(&copies).collect();
    assert!(!copies.is_empty(), "texts.js was not understood");
    assert_eq!(copies.difference(&frozen).next(), None);
}
