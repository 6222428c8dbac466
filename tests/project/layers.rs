//! Checks that the directories inside a crate are layers: each imports only those below it. The
//! compiler enforces the layers between crates.

use std::collections::BTreeSet;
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
        path: "base",
        bottom_up: &[
            &["types", "system", "signal", "budget", "blocking"],
            &["secret"],
            &["logging", "input"],
            &["tls", "dbus"],
        ],
    },
    LayeredDir { path: "client", bottom_up: &[&["types", "tls"], &["rpc"], &["client"]] },
    LayeredDir {
        path: "raft_store",
        bottom_up: &[
            &["raft", "lease", "watch", "autopilot"],
            &["wal", "store"],
            &["replica", "snapshot"],
            &["comparison"],
        ],
    },
    LayeredDir {
        path: "cluster",
        bottom_up: &[
            &["clock", "remedy"],
            &["auth"],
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
    },
    LayeredDir {
        path: "device_logic/controller",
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
        bottom_up: &[&["problem"], &["mirror", "queue", "render", "singleton"]],
    },
    LayeredDir { path: "peer", bottom_up: &[&["protocol"], &["tls"], &["link"], &["exchange"]] },
    LayeredDir {
        path: "api",
        bottom_up: &[
            // What all handlers share.
            &[
                "Api",
                "routes",
                "key_rules",
                "key_writes",
                "pacer",
                "peers",
                "CLUSTER_VERSION",
                "SERVER_VERSION",
                "LARGE_VALUE_BYTES",
            ],
            &["codec"],
            &["status"],
            &["auth", "board_calls"],
            &["calls", "lists"],
            &["rest", "discovery"],
            &["devices"],
            &["monitoring"],
            &["overview"],
            &["web_ui"],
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
            // A module may import only from a strictly lower layer.
            if height(layers, &from) <= height(layers, &to) {
                violations.push(format!("src/{dir}/{from} imports {to}"));
            }
        }
    }
    assert!(violations.is_empty(), "move these down a layer, or pass them in: {violations:#?}");
}

/// These crates compile beside the server, and leave the command line to `cli`.
#[test]
fn backup_and_tools_depend_on_neither_api_nor_daemon() {
    for name in ["backup", "tools", "command", "config"] {
        let manifest = read(repo_path("src").join(name).join("Cargo.toml"));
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

    let mut dependencies = dependencies_in("cli");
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

/// Returns `crate::a::b` for `src/CRATE/a/b.rs` and for `src/CRATE/a/b/mod.rs`.
fn module_path(file: &Path) -> ModulePath {
    let relative = file.strip_prefix(repo_path("src")).unwrap().with_extension("");
    let mut module = vec!["crate".to_owned()];
    for name in relative.iter().skip(1) {
        if name != "mod" {
            module.push(name.to_string_lossy().into_owned());
        }
    }
    module
}

/// `Api::write` authorizes a client's write. No other code of the API may get around it.
#[test]
fn only_the_write_path_of_the_api_proposes_commands() {
    for (path, code) in sources_without_tests("src/core/api") {
        let is_write_path = path.ends_with("key_writes.rs") || path.ends_with("raw_commands.rs");
        assert!(is_write_path || !code.contains(".propose"), "{}", path.display());
    }
}
