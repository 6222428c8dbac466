//! The core depends on no extension, and the client on few crates.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use test_support::repo_path;

/// Every program that uses the client has to download, build and trust these crates.
const CLIENT_DEPENDENCIES_MAX: usize = 85;

/// Returns a line for `package`, and one for each use of a crate that it is built from.
fn cargo_tree(package: &str, edges: &str) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--offline", "--all-features", "--prefix=none", "--edges", edges]);
    let output = cargo.args(["--package", package]).current_dir(repo_path("")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the directories of this repository's crates that `package` is built from.
fn local_dependencies(package: &str, edges: &str) -> Vec<String> {
    let root = format!("({}/", fs::canonicalize(repo_path("")).unwrap().display());
    let tree = cargo_tree(package, edges);
    let paths = tree.lines().filter_map(|line| line.split_once(&root)?.1.split_once(')'));
    paths.map(|(path, _)| path.to_owned()).collect()
}

#[test]
fn solder_core_is_built_from_the_whole_core_and_the_client_only() {
    let used = local_dependencies("solder-core", "normal,build");

    for path in &used {
        assert!(path.starts_with("src/core/") || path == "src/client", "the core uses {path}");
    }
    // So no crate of the core escapes the check above.
    for entry in fs::read_dir(repo_path("src/core")).unwrap() {
        let path = format!("src/core/{}", entry.unwrap().file_name().display());
        assert!(used.contains(&path), "solder-core does not use {path}");
    }
}

#[test]
fn devices_and_services_do_not_use_each_other() {
    for (package, other) in [("solder-devices", "src/services"), ("solder-services", "src/devices")]
    {
        let used = local_dependencies(package, "normal,build");

        assert!(used.iter().any(|path| path == "src/core/api"), "{used:?}");
        assert!(!used.iter().any(|path| path.starts_with(other)), "{package} uses {other}");
    }
}

#[test]
fn the_client_has_few_dependencies() {
    let tree = cargo_tree("solder-client", "normal,build");
    let used: BTreeSet<_> =
        tree.lines().skip(1).map(|line| line.trim_end_matches(" (*)")).collect();

    assert!(used.iter().any(|line| line.starts_with("rustls ")), "{used:#?}");
    assert!(used.len() <= CLIENT_DEPENDENCIES_MAX, "{} crates: {used:#?}", used.len());
}
