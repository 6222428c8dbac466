//! The warning about a config file that defines a program, and that other users can change.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};

use tempfile::TempDir;
use test_support::{assert_contains, require};

use super::settings_for_flags;

const DROP_IN: &str = "conf.d/a.toml";
const ALERT: &str = "on-alert = '/bin/true'";

fn config_dir(drop_in: &str, file_mode: u32, dir_mode: u32) -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("conf.d")).unwrap();
    fs::write(dir.path().join("solder.toml"), "").unwrap();
    fs::write(dir.path().join(DROP_IN), drop_in).unwrap();
    for (name, mode) in [(DROP_IN, file_mode), ("conf.d", dir_mode)] {
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
    }
    dir
}

fn warnings(dir: &TempDir) -> String {
    let prefix = format!("{}/", dir.path().display());
    let settings = settings_for_flags(&format!("--config-file {prefix}solder.toml"));
    settings.warnings.join("\n").replace(&prefix, "")
}

#[test]
fn warns_about_each_kind_of_program_in_a_writable_file() {
    for text in [
        ALERT,
        "[service.web]\ncheck-command = '/bin/true'",
        #[cfg(feature = "gpio")]
        "[devices.pump]\ncommand = '/bin/true'",
        #[cfg(feature = "gpio")]
        "[devices.level]\nsensor-command = '/bin/true'",
    ] {
        assert_contains(&warnings(&config_dir(text, 0o666, 0o755)), "chmod go-w 'conf.d/a.toml'");
        assert_eq!(warnings(&config_dir(text, 0o644, 0o755)), "");
    }
    assert_eq!(warnings(&config_dir("[service.web]\nport = 80", 0o666, 0o755)), "");
}

#[test]
fn warns_if_others_can_replace_the_file() {
    assert_contains(&warnings(&config_dir(ALERT, 0o644, 0o777)), "chmod go-w 'conf.d'");
}

#[test]
#[ignore = "needs root"]
fn warns_about_another_owner_or_a_group() {
    require::root("to change the owner of files");
    for (user, mode, expected) in [(1234, 0o644, "user 1234"), (0, 0o664, "other users")] {
        let dir = config_dir(ALERT, mode, 0o755);
        chown(dir.path().join(DROP_IN), Some(user), Some(1234)).unwrap();

        assert_contains(&warnings(&dir), expected);
    }
}
