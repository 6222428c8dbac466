//! How the data directory is chosen. An upgrade must never lose track of an existing store.
//!
//! A directory counts as an existing store if it contains `db`. Without other settings, the data
//! directory is `NAME.solder` in the working directory, which is `/srv` on the fake host. No shell
//! processes the flags and variables here, so they keep their quotes.

use std::fs;
use std::path::Path;

use solder_config::{HostInfo, Settings};
use tempfile::TempDir;
use test_support::{assert_contains, golden};

use super::{fake_host_with_env, resolve, settings_for_flags};

/// Creates a working directory in which each of `stores` is an existing data directory.
fn dir_with_stores(stores: &[&str]) -> TempDir {
    let dir = TempDir::new().unwrap();
    for store in stores {
        fs::create_dir_all(dir.path().join(store).join("db")).unwrap();
    }
    dir
}

/// Resolves the settings with `dir` as the working directory.
fn settings_in(dir: &TempDir, args: &str, variables: &str) -> Settings {
    resolve(args, &HostInfo { current_dir: dir.path().into(), ..fake_host_with_env(variables) })
        .unwrap()
}

/// Like [`settings_in`], with `STATE_DIRECTORY` set to `data` in `dir`. systemd and the container
/// image set that variable.
fn settings_with_state_dir(dir: &TempDir, args: &str, variables: &str) -> Settings {
    settings_in(dir, args, &format!("STATE_DIRECTORY={}/data {variables}", dir.path().display()))
}

#[test]
fn the_data_dir_is_relative_to_the_working_directory() {
    assert_eq!(settings_for_flags("").data_dir, Path::new("/srv/default.solder"));
    assert_eq!(settings_for_flags("--name a").data_dir, Path::new("/srv/a.solder"));
    assert_eq!(settings_for_flags("--data-dir d").data_dir, Path::new("/srv/d"));
    assert_eq!(settings_for_flags("--data-dir /d").data_dir, Path::new("/d"));
}

#[test]
fn expands_a_tilde_and_removes_quotes_as_a_shell_would() {
    let host = fake_host_with_env("HOME=/home/ann SOLDER_DATA_DIR=~/solder SOLDER_NAME=\"a\"");

    let settings = resolve("", &host).unwrap();
    assert_eq!(settings.data_dir, Path::new("/home/ann/solder"));
    assert_eq!(settings.name, "a");

    assert_eq!(resolve("--data-dir=~/d", &host).unwrap().data_dir, Path::new("/home/ann/d"));
    golden::assert_message("another user", &resolve("--data-dir=~bob/d", &host).unwrap_err());
}

/// Older versions took tildes and quotes literally, and created directories with such names.
#[test]
fn an_existing_store_at_the_literal_path_stays_in_use() {
    for (variables, literal_path) in
        [("HOME=/home/ann SOLDER_DATA_DIR=~/d", "~/d"), ("SOLDER_NAME=\"a\"", "\"a\".solder")]
    {
        let dir = TempDir::new().unwrap();
        let store = dir.path().join(literal_path);
        assert_ne!(settings_in(&dir, "", variables).data_dir, store);

        fs::create_dir_all(store.join("db")).unwrap();

        let settings = settings_in(&dir, "", variables);
        assert_eq!(settings.data_dir, store);
        golden::assert_message(variables, &settings.warnings[0]);
    }

    let dir = dir_with_stores(&["~old"]);
    assert_eq!(settings_in(&dir, "--data-dir=~old", "").data_dir, dir.path().join("~old"));
}

#[test]
fn the_state_directory_is_the_default() {
    let settings = resolve("", &fake_host_with_env("STATE_DIRECTORY=/var/lib/solder")).unwrap();

    assert_eq!(settings.data_dir, Path::new("/var/lib/solder"));
}

#[test]
fn a_new_store_goes_to_the_state_directory_unless_a_setting_names_another() {
    // This store belongs to a member with another name, so it has no effect.
    let dir = dir_with_stores(&["other.solder"]);

    for (args, variables, expected) in [
        ("--name a", "", "data"),
        ("--data-dir flag", "", "flag"),
        ("", "SOLDER_DATA_DIR=variable", "variable"),
    ] {
        let settings = settings_with_state_dir(&dir, args, variables);
        assert_eq!(settings.data_dir, dir.path().join(expected));
    }
}

#[test]
fn an_existing_store_in_the_working_directory_stays_in_use() {
    let dir = dir_with_stores(&["default.solder", "a.solder", "'b'.solder"]);

    for (args, store) in
        [("", "default.solder"), ("--name a", "a.solder"), ("--name 'b'", "'b'.solder")]
    {
        let settings = settings_with_state_dir(&dir, args, "");
        assert_eq!(settings.data_dir, dir.path().join(store));
        assert_contains(&settings.warnings.join("\n"), store);
    }
}

#[test]
fn a_store_in_the_state_directory_wins() {
    let dir = dir_with_stores(&["default.solder", "data"]);

    assert_eq!(settings_with_state_dir(&dir, "", "").data_dir, dir.path().join("data"));
}

#[test]
fn the_systemd_service_ignores_stores_in_its_working_directory() {
    let dir = dir_with_stores(&["default.solder"]);
    // Only systemd sets this variable.
    let variables = format!("CONFIGURATION_DIRECTORY={}", dir.path().display());

    assert_eq!(settings_with_state_dir(&dir, "", &variables).data_dir, dir.path().join("data"));
}
