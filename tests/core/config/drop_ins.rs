//! Drop-ins, which are the files in `conf.d` next to `solder.toml`, and how all config files are
//! read again for a reload.
//!
//! `Sources` holds the flags, variables and file contents from which a server's settings come. Its
//! `reread` is the reload, which applies some settings. The others keep their old value until a
//! restart.

use std::fs;
use std::os::unix::fs::{chown, symlink};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use solder_config::{ConfigError, DropIn, Flags, Sources};
use solder_services::settings::HasServices as _;
use tempfile::TempDir;
use test_support::{golden, require};

use super::{fake_host_with_env, parse_flags, sections};

const WEB_SERVICE: &str = "[service.web]\nport = 80\n";

/// Creates a config directory with `conf.d` and these files.
fn config_dir(files: &[(&str, &str)]) -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("conf.d")).unwrap();
    for (name, text) in files {
        write(&dir, name, text);
    }
    dir
}

fn write(dir: &TempDir, name: &str, text: &str) {
    fs::write(dir.path().join(name), text).unwrap();
}

/// Reads the files as the systemd service does.
fn read_sources(dir: &TempDir) -> Result<Sources, ConfigError> {
    let host = fake_host_with_env(&format!("CONFIGURATION_DIRECTORY={}", dir.path().display()));
    let earlier_sources = None;
    Sources::read(&Flags::default(), &host, earlier_sources)
}

fn service_names(sources: &Sources) -> Vec<String> {
    sources.settings(sections()).unwrap().services().services.keys().cloned().collect()
}

/// Returns the error, with paths relative to `dir`.
fn settings_error(dir: &TempDir) -> String {
    let error = read_sources(dir).and_then(|sources| sources.settings(sections())).unwrap_err();
    error.to_string().replace(&format!("{}/", dir.path().display()), "")
}

#[test]
fn reads_only_toml_files_even_without_a_main_file() {
    let dir = config_dir(&[
        ("conf.d/a.toml", WEB_SERVICE),
        ("conf.d/b.toml", "\u{feff}name = 'shed'\r\n"),
        ("conf.d/empty.toml", ""),
        ("conf.d/.a.toml", WEB_SERVICE),
        ("conf.d/a.toml~", WEB_SERVICE),
        ("conf.d/a.toml.dpkg-old", WEB_SERVICE),
        ("linked", "[service.db]\nport = 5432"),
    ]);
    fs::create_dir(dir.path().join("conf.d/old.toml")).unwrap();
    symlink("../linked", dir.path().join("conf.d/db.toml")).unwrap();

    let sources = read_sources(&dir).unwrap();

    // The link is followed. Reading the hidden file or a backup would have defined `web` twice,
    // which is an error.
    assert_eq!(service_names(&sources), ["db", "web"]);
    assert_eq!(sources.settings(sections()).unwrap().name, "shed");
}

/// Each second file defines the same item with another spelling.
#[test]
fn a_duplicate_names_both_files() {
    for (first, second, item) in [
        (WEB_SERVICE, "[Services.WEB]\ncheck = '/'", "service web"),
        ("[devices.lamp]\nline = 'GPIO17'", "[device.' Lamp']\nfailsafe = 'off'", "device lamp"),
        ("\nmax-learners = 2", "\nExperimental-Max-Learners = 2", "max-learners"),
    ] {
        for first_file in ["solder.toml", "conf.d/a.toml"] {
            let dir = config_dir(&[(first_file, first), ("conf.d/b.toml", second)]);

            golden::assert_message(&format!("{item} in {first_file}"), &settings_error(&dir));
        }
    }
}

#[test]
fn an_invalid_table_is_reported_in_its_own_file() {
    let dir = config_dir(&[
        ("conf.d/a.toml", "[service.db]\nport = 'x'"),
        ("conf.d/b.toml", WEB_SERVICE),
    ]);

    golden::assert_message("invalid port", &settings_error(&dir));
}

#[test]
fn a_dangling_link_is_an_error() {
    for name in ["solder.toml", "conf.d", "conf.d/pump.toml"] {
        let dir = TempDir::new().unwrap();
        let link = dir.path().join(name);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink("missing", link).unwrap();

        golden::assert_message(name, &settings_error(&dir));
    }
}

#[test]
fn a_reload_does_not_wait_for_a_pipe() {
    for name in ["solder.toml", "conf.d/pump.toml"] {
        let dir = config_dir(&[]);
        let at_startup = read_sources(&dir).unwrap();
        mknodat(CWD, dir.path().join(name), FileType::Fifo, Mode::RWXU, 0).unwrap();

        assert!(
            matches!(at_startup.reread(sections()), Err(ConfigError::NotRegularFile { .. })),
            "{name}"
        );
    }
}

#[test]
#[ignore = "needs root"]
fn rejects_the_directory_of_another_user() {
    require::root("to change the owner of a directory");
    let dir = config_dir(&[("solder.toml", ""), ("conf.d/web.toml", WEB_SERVICE)]);
    // 4242 is an arbitrary user ID that is not root's.
    chown(dir.path().join("conf.d"), Some(4242), None).unwrap();

    golden::assert_message("error", &settings_error(&dir));
}

#[test]
fn reloads_keep_the_settings_that_need_a_restart() {
    let dir = config_dir(&[("solder.toml", "data-dir = '/old'\nname = 'shed'")]);
    let at_startup = read_sources(&dir).unwrap();
    assert!(at_startup.reread(sections()).unwrap() == at_startup);

    write(&dir, "solder.toml", "data-dir = '/new'\nvoters = 3\non-alert = '/bin/true'");
    write(&dir, "conf.d/web.toml", WEB_SERVICE);
    // The second reload must still compare with the files from the start, not with the first
    // reload.
    let reloaded = at_startup.reread(sections()).unwrap().reread(sections()).unwrap();

    // Other processes receive the sources as JSON.
    let copy: Sources = serde_json::from_value(serde_json::to_value(reloaded).unwrap()).unwrap();
    // These are the running server's settings, as its device programs and alerts get them.
    let running = copy.program_settings(sections()).unwrap();
    // `name` is listed because the edit has removed it from the file.
    assert_eq!(copy.needs_restart(sections()), ["name", "data-dir", "voters"]);
    assert_eq!(running.data_dir.to_str(), Some("/old"));
    assert_eq!(running.name, "shed");
    assert!(running.on_alert.is_some());
    assert_eq!(service_names(&copy), ["web"]);
    assert_eq!(copy.for_restart().settings(sections()).unwrap().data_dir.to_str(), Some("/new"));

    // Moving a setting to another file does not change it.
    write(&dir, "solder.toml", "data-dir = '/old'");
    write(&dir, "conf.d/name.toml", "name = 'shed'");
    assert!(copy.reread(sections()).unwrap().needs_restart(sections()).is_empty());
}

#[test]
fn a_reload_rejects_files_that_would_break_the_next_start() {
    let dir = config_dir(&[("solder.toml", "name = 'shed'")]);
    let at_startup = read_sources(&dir).unwrap();

    write(&dir, "solder.toml", "name = 'a/b'");

    assert!(matches!(at_startup.reread(sections()), Err(ConfigError::Setting { .. })));
}

#[test]
fn a_variable_still_overrides_an_edited_file() {
    let dir = config_dir(&[("solder.toml", "name = 'a'")]);
    let flags = parse_flags(&format!("--config-file {}/solder.toml", dir.path().display()));
    let at_startup = Sources::read(&flags, &fake_host_with_env("SOLDER_NAME=shed"), None).unwrap();

    write(&dir, "solder.toml", "name = 'b'");

    assert!(at_startup.reread(sections()).unwrap().needs_restart(sections()).is_empty());
    // One variable is removed and one is added. `HOME` is not a setting.
    let changed = at_startup.changed_variables(&fake_host_with_env("SOLDER_VOTERS=3 HOME=/root"));
    assert_eq!(changed, ["SOLDER_NAME", "SOLDER_VOTERS"]);
}

#[test]
fn lists_what_each_drop_in_defines() {
    let text = "data-dir = '/x'\non-alert = '/bin/true'\n[devices.pump]\nvirtual = true";
    let dir = config_dir(&[("solder.toml", "name = 'shed'"), ("conf.d/a.toml", text)]);

    let expected = DropIn {
        path: dir.path().join("conf.d/a.toml"),
        devices: vec!["pump".to_owned()],
        restart_keys: vec!["data-dir"],
    };
    assert_eq!(read_sources(&dir).unwrap().drop_ins(sections()).unwrap(), [expected]);
}
