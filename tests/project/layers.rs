//! Checks that the folders inside a crate are layers. The compiler enforces the layers between
//! crates.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Folders of `src/`, each with its layers from the bottom up. Modules in one layer must not import
/// each other.
///
/// Files directly in the folder may import anything. Subfolders may import only what is listed
/// here.
const LAYERS: &[(&str, &[&[&str]])] = &[
    (
        "base",
        &[
            &["types", "system", "signal", "budget"],
            &["secret"],
            &["logging", "input"],
            &["tls", "dbus"],
        ],
    ),
    ("client", &[&["types", "tls"], &["rpc"], &["client"]]),
    (
        "core",
        &[&["raft", "lease", "watch", "autopilot"], &["wal", "store"], &["replica", "snapshot"]],
    ),
    (
        "node",
        &[
            &["clock"],
            &["auth"],
            &["peer", "mdns"],
            &["board"],
            &["threads"],
            &["engine"],
            &["membership"],
            &["health"],
            &["certificates"],
            &["join"],
            &["access"],
            &["member"],
            &["startup", "recipes"],
        ],
    ),
    ("node/peer", &[&["protocol"], &["tls"], &["link"], &["exchange"]]),
    ("edge", &[&["programs"], &["devices", "services"], &["mqtt", "pigpio", "dns", "consul"]]),
    // `server/web` has only the files of the web UI, and no Rust code.
    ("server", &[&["http"], &["api"]]),
    (
        "server/api",
        &[
            // What all handlers share.
            &[
                "Api",
                "routes",
                "key_rules",
                "peers",
                "CLUSTER_VERSION",
                "SERVER_VERSION",
                "LARGE_VALUE_BYTES",
            ],
            &["codec"],
            &["auth", "board_calls"],
            &["calls"],
            &["rest", "discovery"],
            &["devices"],
            &["monitoring"],
            &["overview"],
            &["web_ui"],
        ],
    ),
];

#[test]
fn layers_import_only_what_is_below_them() {
    let mut violations = Vec::new();
    for (folder, layers) in LAYERS {
        let layer = |name: &str| {
            layers.iter().position(|layer| layer.contains(&name)).unwrap_or(layers.len())
        };
        let edges = edges(folder);
        assert!(!edges.is_empty(), "found no imports between the subfolders of src/{folder}");
        let upward = edges.into_iter().filter(|(from, to)| layer(from) <= layer(to));
        violations.extend(upward.map(|(from, to)| format!("src/{folder}/{from} imports {to}")));
    }
    assert!(violations.is_empty(), "move these down a layer, or pass them in: {violations:#?}");
}

/// `cli` is not in `LAYERS`, because its modules import each other through aliases in `lib.rs`.
#[test]
fn cli_output_does_not_import_commands() {
    let root = fs::read_to_string(src().join("cli/lib.rs")).expect("the crate root is readable");
    let mut forbidden = vec!["commands".to_owned()];
    for mut path in imports(&root.replace("self::", "crate::"), &module(&src().join("cli/lib.rs")))
    {
        if path.get(1).is_some_and(|name| name == "commands") {
            forbidden.extend(path.pop());
        }
    }

    let mut edges = edges("cli");
    edges.retain(|(from, _)| from == "output");
    assert!(!edges.is_empty(), "found no imports in src/cli/output");

    edges.retain(|(_, to)| forbidden.contains(to));
    assert!(edges.is_empty(), "move these out of src/cli/commands, or pass them in: {edges:#?}");
}

#[test]
fn imports_are_found_in_all_their_forms() {
    let names = |module: &str, code| {
        let module: Vec<String> = module.split("::").map(str::to_owned).collect();
        let found = imports(code, &module).into_iter().map(|path| path[1..].join("::"));
        found.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names("crate::a", "use crate::types::{Bytes, raft};"), "types::Bytes types::raft");
    assert_eq!(
        names("crate::a", "use crate::{\n    types::{Index, a::Term},\n    wal,\n};"),
        "types::Index types::a::Term wal"
    );
    assert_eq!(
        names("crate::a", "fn f(x: crate::store::Store<u8>) { crate :: raft::go() }"),
        "raft::go store::Store"
    );
    assert_eq!(names("crate::a", "use crate::{wal as log, store};"), "store wal");
    assert_eq!(names("crate::a", "// crate::store\n/// [`crate::wal`]\n"), "");
    assert_eq!(names("crate::a", "use super::store::Store;"), "store::Store");
    assert_eq!(names("crate::a::b", "use super::store::Store;"), "a::store::Store");
    assert_eq!(names("crate::a::b", "use super::super::{store, wal};"), "store wal");
    assert_eq!(
        names("crate::a", "use crate::wal;\n#[cfg(test)]\nmod tests {\n    use crate::store;\n}"),
        "wal"
    );
}

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// Returns the pairs `(from, to)` where the subfolder `from` imports something from its sibling
/// `to`.
fn edges(folder: &str) -> BTreeSet<(String, String)> {
    let folder = src().join(folder);
    let parent = module(&folder);
    let mut edges = BTreeSet::new();
    for path in rust_files(&folder) {
        let module = module(&path);
        let Some(from) = module.get(parent.len()).filter(|name| folder.join(name).is_dir()) else {
            continue;
        };
        let code =
            fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for import in imports(&code, &module) {
            if import.starts_with(&parent)
                && let Some(to) = import.get(parent.len()).filter(|to| *to != from)
            {
                edges.insert((from.clone(), to.clone()));
            }
        }
    }
    edges
}

/// Lists the source files except unit tests, which may import higher layers.
fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()))
    {
        let path = entry.expect("a folder that can be read").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !path.ends_with("tests.rs")
        {
            files.push(path);
        }
    }
    files
}

/// Returns the module path `crate::a::b` for `src/CRATE/a/b.rs` and for `src/CRATE/a/b/mod.rs`.
fn module(path: &Path) -> Vec<String> {
    let inside = path.strip_prefix(src()).expect("a path below src").with_extension("");
    let names =
        inside.components().skip(1).map(|part| part.as_os_str().to_string_lossy().into_owned());
    ["crate".to_owned()].into_iter().chain(names.filter(|name| name != "mod")).collect()
}

/// Returns the absolute form of each path that starts with `crate::` or `super::`, ignoring unit
/// tests.
fn imports(code: &str, module: &[String]) -> BTreeSet<Vec<String>> {
    let code = code.split("\nmod tests {").next().unwrap_or_default();
    let code: String = code
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default())
        .collect::<Vec<_>>()
        .join(" ");
    let tokens = tokens(&code);
    let mut found = BTreeSet::new();
    for position in 0..tokens.len() {
        let begins = position == 0 || tokens[position - 1] != "::";
        if begins && matches!(tokens[position..], ["crate" | "super", "::", ..]) {
            collect_paths(&tokens[position..], &[], module, &mut found);
        }
    }
    found
}

/// Follows a path, into each branch of a group in braces. Returns how many tokens it has.
fn collect_paths(
    tokens: &[&str],
    before: &[String],
    module: &[String],
    found: &mut BTreeSet<Vec<String>>,
) -> usize {
    let mut path = before.to_vec();
    let mut position = 0;
    loop {
        match tokens.get(position) {
            Some(&"{") => {
                position += 1;
                while tokens.get(position).is_some_and(|token| *token != "}") {
                    let is_alias = tokens[position] == "as";
                    position += if is_alias {
                        2
                    } else {
                        collect_paths(&tokens[position..], &path, module, found).max(1)
                    };
                }
                return position + 1;
            }
            Some(&"super") if path.is_empty() => {
                path.extend_from_slice(&module[..module.len() - 1])
            }
            Some(&"super") => drop(path.pop()),
            Some(&"self") => {}
            Some(name) if is_name(name) || *name == "*" => path.push((*name).to_owned()),
            _ => return position,
        }
        position += 1;
        if tokens.get(position) != Some(&"::") {
            found.insert(path);
            return position;
        }
        position += 1;
    }
}

fn is_name(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphanumeric() || c == '_')
}

/// Names, `::`, and all other characters one by one.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let is_name = |c: char| c.is_alphanumeric() || c == '_';
        let length = match first {
            _ if is_name(first) => rest.find(|c| !is_name(c)).unwrap_or(rest.len()),
            ':' if rest.starts_with("::") => 2,
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        tokens.push(token);
        rest = after.trim_start();
    }
    tokens
}
