//! Folders are layers: each imports only what is below it.
//!
//! The map of imports between the folders of `src/`, and inside its largest ones, is a golden file, so that a new one is a line
//! in a diff.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use crate::support::golden;

/// A folder and the layers in it, from the bottom up. Folders of one layer do not import each other.
type Layers = (&'static str, &'static [&'static [&'static str]]);

const SRC: Layers = (
    "",
    &[
        &["types", "logging", "system", "input", "signal", "budget"],
        &["raft", "lease", "watch", "rpc", "autopilot", "auth", "tls", "dbus"],
        &["wal", "store"],
        &["replica", "snapshot", "device"],
        &["http", "client", "peer", "mdns", "programs"],
        &["member"],
        &["devices", "services", "recipes"],
        &["api", "join", "mqtt", "pigpio", "dns"],
        &["config"],
        &["run"],
        &["cli"],
    ],
);

/// Files that lie in the folder itself are above all its layers, unless they are named here.
const INSIDE: [Layers; 3] = [
    (
        "api",
        &[
            // What all handlers share.
            &["Api", "routes", "CLUSTER_VERSION", "SERVER_VERSION", "LARGE_BYTES"],
            &["forms"],
            &["rights"],
            &["calls"],
            &["rest", "discovery", "monitoring"],
            &["overview"],
            &["page"],
        ],
    ),
    ("peer", &[&["protocol"], &["tls"], &["link"], &["exchange"]]),
    (
        "member",
        &[
            &["board"],
            &["threads"],
            &["engine"],
            &["requests"],
            &["trust"],
            &["joining"],
            &["access"],
            &["startup"],
        ],
    ),
];

/// `from` uses something of `to`.
type Edge = (String, String);

#[test]
fn layers_import_only_what_is_below_them() {
    for layers in [SRC].into_iter().chain(INSIDE) {
        for (from, to) in edges(layers) {
            assert!(
                layer(layers, &from) > layer(layers, &to),
                "src/{} imports {to}, which is not below it: move what it needs down, or pass it in",
                path(layers, &from)
            );
        }
    }
}

#[test]
fn the_map_of_imports() {
    let mut lines = String::new();
    for layers in [SRC].into_iter().chain(INSIDE) {
        for (from, to) in edges(layers) {
            lines += &format!("{} -> {}\n", path(layers, &from), path(layers, &to));
        }
    }
    let advice = "a new import binds two folders for good: if it must be, UPDATE_GOLDENFILES=1 cargo test --test integration project::layers";
    golden::check("tests/project/layers.golden", &lines, advice);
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

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn path((folder, _): Layers, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// What is no layer of the folder lies in the folder itself.
fn layer((folder, layers): Layers, name: &str) -> usize {
    let layer = layers.iter().position(|layer| layer.contains(&name));
    assert!(layer.is_some() || !folder.is_empty(), "src/{name} has no layer: give it one in {}", file!());
    layer.unwrap_or(layers.len())
}

fn edges(layers: Layers) -> BTreeSet<Edge> {
    let (folder, _) = layers;
    let src = root().join("src");
    let place = module(&src.join(folder));
    let is_folder =
        |name: &String| src.join(folder).join(name).is_dir() || src.join("core").join(name).is_dir();
    let mut edges = BTreeSet::new();
    for path in rust_files(&root().join("src").join(folder)) {
        let module = module(&path);
        // What lies in the folder itself may use all of it.
        let from = module.get(place.len()).filter(|name| is_folder(name));
        let Some(from) = from else { continue };
        let code = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for import in imports(&code, &module) {
            if import.starts_with(&place)
                && let Some(to) = import.get(place.len()).filter(|to| *to != from)
            {
                edges.insert((from.clone(), to.clone()));
            }
        }
    }
    edges
}

/// All but unit tests: they may set up what is above them.
fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
        let path = entry.expect("a folder that can be read").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
            files.push(path);
        }
    }
    files
}

/// `crate::a::b` of `src/a/b.rs` and of `src/a/b/mod.rs`.
fn module(path: &Path) -> Vec<String> {
    let inside = path.strip_prefix(root().join("src")).expect("it was found there").with_extension("");
    // `src/core` is a package, not a module.
    let inside = inside.strip_prefix("core").unwrap_or(&inside);
    let names = inside.components().map(|part| part.as_os_str().to_string_lossy().into_owned());
    ["crate".to_owned()].into_iter().chain(names.filter(|name| name != "mod")).collect()
}

/// The full paths that the code of a module names, behind `crate::` or `super::`, without those of its unit tests.
fn imports(code: &str, module: &[String]) -> BTreeSet<Vec<String>> {
    let code = code.split("\nmod tests {").next().unwrap_or_default();
    let code: String =
        code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join(" ");
    let tokens = tokens(&code);
    let mut found = BTreeSet::new();
    for place in 0..tokens.len() {
        let begins = place == 0 || tokens[place - 1] != "::";
        if begins && matches!(tokens[place..], ["crate" | "super", "::", ..]) {
            collect_paths(&tokens[place..], &[], module, &mut found);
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
    let mut place = 0;
    loop {
        match tokens.get(place) {
            Some(&"{") => {
                place += 1;
                while tokens.get(place).is_some_and(|token| *token != "}") {
                    let is_alias = tokens[place] == "as";
                    place += if is_alias {
                        2
                    } else {
                        collect_paths(&tokens[place..], &path, module, found).max(1)
                    };
                }
                return place + 1;
            }
            Some(&"super") if path.is_empty() => path.extend_from_slice(&module[..module.len() - 1]),
            Some(&"super") => drop(path.pop()),
            Some(&"self") => {}
            Some(name) if is_name(name) || *name == "*" => path.push((*name).to_owned()),
            _ => return place,
        }
        place += 1;
        if tokens.get(place) != Some(&"::") {
            found.insert(path);
            return place;
        }
        place += 1;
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
