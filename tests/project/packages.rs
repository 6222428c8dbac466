//! What the Debian packages are made of, as far as it can be checked without building or installing
//! one.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

fn root(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn read(path: &str) -> String {
    fs::read_to_string(root(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn scripts_are_valid_for_the_shell_that_runs_them() {
    let scripts = fs::read_dir(root("packaging/debian"))
        .expect("readable")
        .map(|entry| entry.expect("readable").path());
    let others =
        ["build", "import", "install", "repository"].map(|name| root("packaging").join(name));
    let mut checked = 0;
    for path in scripts.chain(others) {
        let text = fs::read_to_string(&path).expect("UTF-8");
        let Some(shell) =
            ["#!/bin/sh\n", "#!/usr/bin/env bash\n"].iter().position(|line| text.starts_with(line))
        else {
            continue;
        };
        let output =
            Command::new(["sh", "bash"][shell]).arg("-n").arg(&path).output().expect("a shell");
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{}: {output:?}",
            path.display()
        );
        assert!(text.contains("\nset -e"), "{}: an error must not pass unnoticed", path.display());
        checked += 1;
    }
    assert_eq!(checked, 7);
}

/// What the package brings, the scripts use, and the unit names is the same.
#[test]
fn unit_scripts_and_settings_agree() {
    let unit = read("systemd/solder.service");
    let setting = |name: &str| {
        let line = unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        line.unwrap_or_else(|| panic!("the unit has no {name}="))
    };
    let (user, state, etc) =
        (setting("User"), setting("StateDirectory"), setting("ConfigurationDirectory"));
    assert_eq!(setting("EnvironmentFile"), "-/etc/default/solder");
    assert!(read("systemd/solder.sysusers.conf").contains(&format!("u {user} - ")));
    let tmpfiles = read("systemd/solder.tmpfiles.conf");
    assert!(
        tmpfiles.contains(&format!(
            "d /var/lib/{state} {} {user} {user} -",
            setting("StateDirectoryMode")
        )),
        "{tmpfiles}"
    );
    assert!(
        read("packaging/debian/postinst").contains(&format!("settings=/etc/{etc}/solder.toml\n"))
    );
    let purge = read("packaging/debian/postrm");
    for trace in [
        format!("rm -rf /etc/{etc} "),
        format!("purge_data /var/lib/{state}\n"),
        " /etc/default/solder\n".into(),
        format!("userdel {user}"),
    ] {
        assert!(purge.contains(&trace), "{trace}");
    }
    // Commands take the directories from the unit, and the variables from here.
    assert!(read("src/cli/support/systemd/settings.rs").contains("\"/etc/default/solder\""));
}

#[test]
fn what_a_package_contains_is_there() {
    let mut places = BTreeSet::new();
    for line in read("packaging/files").lines() {
        let (from, to) = line.split_once(' ').expect("a file and its place below /usr");
        assert!(root(from).is_file(), "{from}");
        assert!(places.insert(to.to_owned()), "{to}");
    }
    // The settings are made by postinst, and would be a conffile if they were packaged in their
    // place.
    assert!(
        places.contains("share/solder/solder.toml")
            && places.contains("lib/systemd/system/solder.service")
    );
    let units = fs::read_dir(root("systemd")).expect("readable").count();
    let listed =
        read("packaging/files").lines().filter(|line| line.starts_with("systemd/")).count();
    assert_eq!(listed, units, "a file of systemd/ is missing");
}

/// GitHub creates lightweight tags for releases, and its checkout action turns annotated tags into
/// lightweight tags.
#[test]
fn only_a_tagged_commit_has_the_plain_version() {
    let build = read("packaging/build");
    let (_, rest) = build.split_once("\nversion() {").expect("a function `version`");
    let (body, _) = rest.split_once("\n}\n").expect("the end of the function");
    let version_after = |tagging: &str| {
        let repository = tempfile::tempdir().expect("a temporary directory");
        fs::write(repository.path().join("Cargo.toml"), "version = \"1.2.3\"\n")
            .expect("a writable file");
        let script = format!(
            "set -e; version() {{{body}\n}}
            git init -q; git config user.name test; git config user.email test@example.com
            git commit -q --allow-empty -m first; {tagging}; version"
        );
        let output = Command::new("bash")
            .args(["-c", &script])
            .current_dir(&repository)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .output()
            .expect("bash runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    assert_eq!(version_after("git tag v1.2.3"), "1.2.3-1\n");
    assert_eq!(version_after("git tag -a -m release v1.2.3"), "1.2.3-1\n");
    assert!(
        version_after("git tag v1.2.3; git commit -q --allow-empty -m second")
            .starts_with("1.2.3+git")
    );
    assert!(
        version_after("git tag v1.2.2; git commit -q --allow-empty -m second")
            .starts_with("1.2.3~git")
    );
    assert!(version_after("true").starts_with("1.2.3~git"));
}

#[test]
fn a_downgrade_warns_only_about_service_settings_that_older_versions_reject() {
    // Without arguments, prerm only defines its functions.
    let script = r#". "$0"; printf '%s\n' "$SETTINGS" | new_service_settings"#;
    let warns = |table: &str, setting: &str| {
        let output = Command::new("sh")
            .args(["-c", script])
            .arg(root("packaging/debian/prerm"))
            .env("SETTINGS", format!("name = \"hall\"\n[{table}]\n{setting} # solder.toml line 3"))
            .output()
            .expect("a shell");
        assert!(output.status.success(), "{output:?}");
        !output.stdout.is_empty()
    };

    for (setting, is_new) in [
        (r#"tags = ["blue", "v-2"]"#, false),
        (r#"tags = ["traefik.enable=true"]"#, true),
        (r#"address = "10.0.0.7""#, false),
        (r#"address = "nas.local""#, true),
        (r#"meta = { a = "1", b = "2" }"#, false),
        (r#"meta = { base = "dc=home,dc=lan" }"#, true),
        (r#"check = "/health""#, false),
        (r#"check = "dns""#, true),
        (r#"name = "web""#, true),
    ] {
        assert_eq!(warns(r#"service."web-2""#, setting), is_new, "{setting}");
    }
    assert!(warns(r#"service."node_exporter""#, r#"port = "9100""#));
}
