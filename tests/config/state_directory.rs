//! `STATE_DIRECTORY`, which systemd and the container image set, is the lowest-priority default for
//! `--data-dir`.

use std::fs;
use std::path::Path;

use solder_server::config::{HostInfo, Settings};
use tempfile::TempDir;

use super::{machine, resolve};

/// A root directory in which each of `stores` is a data directory.
fn root_with(stores: &[&str]) -> TempDir {
    let root = TempDir::new().expect("a temporary directory");
    for store in stores {
        fs::create_dir_all(root.path().join(store).join("db")).expect("a writable directory");
    }
    root
}

fn start(root: &Path, flags: &str, variables: &str) -> Settings {
    let machine = machine(&format!("STATE_DIRECTORY={}/data {variables}", root.display()));
    resolve(flags, &HostInfo { current_dir: root.into(), ..machine }).expect("valid settings")
}

#[test]
fn a_new_store_goes_to_the_state_directory_unless_a_setting_names_another() {
    let root = root_with(&["other.solder"]);
    let root = root.path();
    assert_eq!(start(root, "--name a", "").data_dir, root.join("data"));
    assert_eq!(start(root, "--data-dir flag", "").data_dir, root.join("flag"));
    assert_eq!(start(root, "", "SOLDER_DATA_DIR=variable").data_dir, root.join("variable"));
}

#[test]
fn an_existing_store_in_the_working_directory_stays_in_use() {
    let root = root_with(&["default.solder", "a.solder", "'b'.solder"]);
    for (flags, store) in
        [("", "default.solder"), ("--name a", "a.solder"), ("--name 'b'", "'b'.solder")]
    {
        let settings = start(root.path(), flags, "");
        assert_eq!(settings.data_dir, root.path().join(store));
        assert!(
            settings.warnings.iter().any(|warning| warning.contains(store)),
            "{:?}",
            settings.warnings
        );
    }
}

#[test]
fn a_store_in_the_state_directory_wins() {
    let root = root_with(&["default.solder", "data"]);
    assert_eq!(start(root.path(), "", "").data_dir, root.path().join("data"));
}

#[test]
fn the_systemd_service_ignores_stores_in_its_working_directory() {
    let root = root_with(&["default.solder"]);
    let variables = format!("CONFIGURATION_DIRECTORY={}", root.path().display());
    assert_eq!(start(root.path(), "", &variables).data_dir, root.path().join("data"));
}
