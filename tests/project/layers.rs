//! Checks that the directories inside a crate are layers: each imports only those below it. The
//! compiler enforces the layers between crates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use test_support::repo_path;

use super::files::{read, sources_without_tests};
use super::imports::{ModulePath, find_imports};

/// The names of modules at the same height. They must not import each other.
type Layer = &'static [&'static str];

/// A directory of `src/`. Its subdirectories may import only from lower layers. The files directly
/// in it may import anything.
struct LayeredDir {
    path: &'static str,
    bottom_up: &'static [Layer],
}

const LAYERS: &[LayeredDir] = &[
    LayeredDir {
        path: "core/client_base",
        bottom_up: &[&["types", "system", "signal"], &["input"], &["secret"], &["tls"]],
    },
    LayeredDir {
        path: "core/base",
        bottom_up: &[
            &["types", "system", "signal", "budget", "blocking"],
            &["secret", "pieces"],
            &["logging", "input"],
            &["tls", "dbus"],
        ],
    },
    LayeredDir {
        path: "client",
        bottom_up: &[&["types", "tls"], &["rpc"], &["client"], &["internal"]],
    },
    LayeredDir { path: "core/datadir", bottom_up: &[&["clock"], &["board"], &["offline"]] },
    LayeredDir {
        path: "core/event_loop",
        bottom_up: &[&["threads"], &["handle"], &["membership"]],
    },
    LayeredDir {
        path: "core/join",
        bottom_up: &[&["certificates", "new_board", "registry"], &["cluster"]],
    },
    LayeredDir { path: "core/auth", bottom_up: &[&["credentials"], &["access"]] },
    LayeredDir {
        path: "devices/logic/controller",
        bottom_up: &[
            &["common", "saved"],
            &["conditions", "driver"],
            &["cluster"],
            &["rules"],
            &["output"],
            &["device"],
            &["interface"],
            &["storage"],
            &["publishing"],
            // A reload changes every part, so it is the only folder that extends the controller.
            &["Controller"],
            &["reload"],
        ],
    },
    LayeredDir {
        path: "tools",
        bottom_up: &[
            &["problem", "argument_file"],
            &["mirror", "queue", "render", "export"],
            &["demo"],
            &["commands"],
        ],
    },
    LayeredDir {
        path: "core/peer",
        bottom_up: &[&["protocol"], &["tls"], &["link"], &["exchange"]],
    },
    LayeredDir {
        path: "core/api",
        bottom_up: &[
            // What all handlers share.
            &[
                "Api",
                "ExtensionRoute",
                "routes",
                "key_rules",
                "key_writes",
                "pacer",
                "peers",
                "API_VERSION",
                "CLUSTER_VERSION",
                "SERVER_VERSION",
                "LARGE_VALUE_BYTES",
            ],
            &["codec"],
            &["auth", "board_calls"],
            &["status"],
            &["calls", "lists"],
            &["rest", "discovery"],
            &["monitoring"],
            &["overview"],
        ],
    },
];

/// The subdirectory `from` imports `to`, which is another item of the same parent module.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Dependency {
    from: String,
    to: String,
}

#[test]
fn layers_import_only_lower_layers() {
    let mut violations = Vec::new();
    for LayeredDir { path: dir, bottom_up: layers } in LAYERS {
        let dependencies = dependencies_in(dir);
        assert!(!dependencies.is_empty(), "found no imports between the modules of src/{dir}");

        for Dependency { from, to } in dependencies {
            // A module may import only from a strictly lower layer. A migration is called wherever
            // an old format is read.
            if to != "migrate" && height(layers, &from) <= height(layers, &to) {
                violations.push(format!("src/{dir}/{from} imports {to}"));
            }
        }
    }
    assert!(violations.is_empty(), "move these down a layer, or pass them in: {violations:#?}");
}

/// Small files can hide a large object. A type that outgrows this limit needs to give a job away.
#[test]
fn no_type_of_raft_or_the_engine_has_methods_in_more_than_ten_files() {
    for (dir, largest_type) in [
        ("src/core/raft", "Node"),
        ("src/core/engine", "Engine"),
        ("src/core/event_loop", "EngineHandle"),
    ] {
        let mut files_by_type = BTreeMap::<String, BTreeSet<_>>::new();
        for (file, code) in sources_without_tests(repo_path(dir)) {
            for line in code.lines() {
                let name = line.strip_prefix("impl ").and_then(|rest| rest.strip_suffix(" {"));
                if let Some(name) = name.filter(|name| !name.contains(" for ")) {
                    files_by_type.entry(name.to_owned()).or_default().insert(file.clone());
                }
            }
        }
        assert!(files_by_type.contains_key(largest_type), "found no {largest_type} in {dir}");

        files_by_type.retain(|_, files| files.len() > 10);
        assert!(files_by_type.is_empty(), "{files_by_type:#?}");
    }
}

/// These crates compile beside the server, and leave the command line to `cli`.
#[test]
fn backup_and_config_depend_on_neither_api_nor_daemon() {
    for name in ["backup", "cli_base", "config"] {
        let manifest = read(repo_path("src/core").join(name).join("Cargo.toml"));
        for server in ["solder-api", "solder-daemon"] {
            assert!(!manifest.contains(server), "{name} depends on {server}");
        }
    }
}

/// `cli` is not in `LAYERS`, because its modules import each other through aliases in `lib.rs`.
#[test]
fn cli_output_does_not_import_commands() {
    let mut forbidden = aliases_of_cli_commands();
    forbidden.push("commands".to_owned());

    let mut dependencies = dependencies_in("core/cli");
    dependencies.retain(|dependency| dependency.from == "output");
    assert!(!dependencies.is_empty(), "found no imports in src/core/cli/output");

    dependencies.retain(|dependency| forbidden.contains(&dependency.to));
    assert!(
        dependencies.is_empty(),
        "move these out of src/core/cli/commands, or pass them in: {dependencies:#?}"
    );
}

/// Returns the names under which `src/core/cli/lib.rs` imports items of its module `commands`.
fn aliases_of_cli_commands() -> Vec<String> {
    let crate_root = repo_path("src/core/cli/lib.rs");
    let code = read(&crate_root).replace("self::", "crate::");

    let mut aliases = Vec::new();
    for import in find_imports(&code, &module_path(&crate_root)) {
        if import.get(1).is_some_and(|module| module == "commands") {
            aliases.push(import.last().unwrap().clone());
        }
    }
    aliases
}

/// Returns the index of a module's layer. A module that is not listed is above all layers.
fn height(layers: &[Layer], module: &str) -> usize {
    layers.iter().position(|layer| layer.contains(&module)).unwrap_or(layers.len())
}

/// Returns the dependencies of the subdirectories of `src/DIR`. Unit tests may import anything.
fn dependencies_in(dir: &str) -> BTreeSet<Dependency> {
    let dir = repo_path("src").join(dir);
    let parent = module_path(&dir);

    let mut dependencies = BTreeSet::new();
    for (file, code) in sources_without_tests(&dir) {
        let module = module_path(&file);
        let Some(from) = child_name(&parent, &module) else { continue };
        if !dir.join(from).is_dir() {
            continue;
        }

        for import in find_imports(&code, &module) {
            if let Some(to) = child_name(&parent, &import)
                && to != from
            {
                dependencies.insert(Dependency { from: from.clone(), to: to.clone() });
            }
        }
    }
    dependencies
}

/// Returns `b` for the parent `crate::a` and the path `crate::a::b::c`.
fn child_name<'a>(parent: &[String], path: &'a [String]) -> Option<&'a String> {
    path.strip_prefix(parent)?.first()
}

/// Returns `crate::a::b` for `CRATE/a/b.rs` and for `CRATE/a/b/mod.rs`.
fn module_path(file: &Path) -> ModulePath {
    let crate_dir = file.ancestors().find(|dir| dir.join("Cargo.toml").exists()).unwrap();
    let relative = file.strip_prefix(crate_dir).unwrap().with_extension("");
    let mut module = vec!["crate".to_owned()];
    for name in &relative {
        if name != "mod" {
            module.push(name.to_string_lossy().into_owned());
        }
    }
    module
}

/// `Api::write` authorizes a client's write. No other code of the API may get around it.
#[test]
fn only_the_write_path_of_the_api_proposes_commands() {
    let dirs = ["src/core/api", "src/devices/api", "src/services/api", "src/web_ui"];
    let write_path = ["key_writes.rs", "keys/writes.rs", "raw_commands.rs"];

    for (path, code) in dirs.into_iter().flat_map(sources_without_tests) {
        let is_write_path = write_path.iter().any(|file| path.ends_with(file));
        assert!(is_write_path || !code.contains(".propose"), "{}", path.display());
    }
}
