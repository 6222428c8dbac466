//! Checks the scripts and file lists of the Debian packages, without building or installing one.
//!
//! dpkg runs `preinst` and `postinst` around an installation, and `prerm` and `postrm` around the
//! removal or replacement of a package. The unit is `systemd/solder.service`.

use std::collections::BTreeSet;
use std::fs;

use tempfile::TempDir;
use test_support::{Cli, assert_contains, repo_path, require};

use super::files::{all_files, read};

#[test]
fn scripts_have_valid_syntax_and_exit_on_errors() {
    let mut paths = all_files("packaging/debian");
    for name in ["build", "import", "install", "repository"] {
        paths.push(repo_path("packaging").join(name));
    }

    let mut scripts = 0;
    for path in paths {
        let text = read(&path);
        let shell = match text.lines().next() {
            Some("#!/bin/sh") => "sh",
            Some("#!/usr/bin/env bash") => "bash",
            _ => continue,
        };

        // With `-n`, the shell only parses the script.
        let output = Cli::new().program(shell).run(["-n", path.to_str().unwrap()]);
        assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
        assert!(text.contains("\nset -e"), "{} lacks `set -e`", path.display());
        scripts += 1;
    }
    // Files without a known `#!` line are skipped, so check that no script was missed.
    assert_eq!(scripts, 8);
}

/// Returns the value of a setting in the systemd unit.
fn unit_setting(name: &str) -> String {
    let unit = read("systemd/solder.service");
    let prefix = format!("{name}=");
    let value = unit.lines().find_map(|line| line.strip_prefix(&prefix));
    value.unwrap_or_else(|| panic!("the unit has no {prefix}")).to_owned()
}

#[test]
fn package_creates_and_purges_the_user_and_directories_of_the_unit() {
    let user = unit_setting("User");
    let data_dir = format!("/var/lib/{}", unit_setting("StateDirectory"));
    let mode = unit_setting("StateDirectoryMode");
    let config_dir = format!("/etc/{}", unit_setting("ConfigurationDirectory"));

    // In systemd's formats, a `u` line creates a user, and a `d` line creates a directory.
    assert_contains(&read("systemd/solder.sysusers.conf"), &format!("u {user} - "));
    let tmpfiles = read("systemd/solder.tmpfiles.conf");
    assert_contains(&tmpfiles, &format!("d {data_dir} {mode} {user} {user} -"));
    let postinst = read("packaging/debian/postinst");
    assert_contains(&postinst, &format!("settings={config_dir}/solder.toml\n"));

    let postrm = read("packaging/debian/postrm");
    assert_contains(&postrm, &format!("rm -rf {config_dir} "));
    assert_contains(&postrm, &format!("purge_data {data_dir}\n"));
    assert_contains(&postrm, &format!("userdel {user}"));
}

#[test]
fn unit_package_and_commands_use_the_same_environment_file() {
    // The leading `-` tells systemd that the file is optional.
    assert_eq!(unit_setting("EnvironmentFile"), "-/etc/default/solder");
    assert_contains(&read("packaging/debian/postrm"), " /etc/default/solder\n");
    assert_contains(&read("src/core/cli_base/systemd/settings.rs"), "\"/etc/default/solder\"");
}

/// Each line of `packaging/files` has a file of the repository, and its destination below `/usr`.
#[test]
fn file_list_is_valid_and_includes_all_systemd_files() {
    let list = read("packaging/files");
    let mut destinations = BTreeSet::new();
    for line in list.lines() {
        let (source, destination) = line.split_once(' ').unwrap();
        assert!(repo_path(source).is_file(), "{source} does not exist");
        assert!(destinations.insert(destination), "{destination} is listed twice");
    }

    // postinst creates the config file. If it were packaged in /etc, it would be a dpkg conffile.
    assert!(destinations.contains("share/solder/solder.toml"));
    assert!(destinations.contains("lib/systemd/system/solder.service"));

    let listed = list.lines().filter(|line| line.starts_with("systemd/")).count();
    assert_eq!(listed, all_files("systemd").len(), "a file in systemd/ is not listed");
}

/// Creates a repository with version 1.2.3 and one commit, and runs these Git commands in it.
/// Returns what the function `version` of `packaging/build` prints there.
fn package_version_after(git_commands: &[&str]) -> String {
    require::programs(&["git"]);
    let repository = TempDir::new().unwrap();
    fs::write(repository.path().join("Cargo.toml"), "version = \"1.2.3\"\n").unwrap();

    let git = Cli::new().program("git").current_dir(&repository);
    git.ok("init");
    git.ok("config user.name test");
    git.ok("config user.email test@example.com");
    git.ok("commit --allow-empty -m first");
    for &command in git_commands {
        git.ok(command);
    }

    // The whole script would build a package, so run only the function.
    let build = read("packaging/build");
    let (_, rest) = build.split_once("\nversion() {").unwrap();
    let (body, _) = rest.split_once("\n}\n").unwrap();
    let script = format!("set -e; version() {{{body}\n}}; version");
    Cli::new().program("bash").current_dir(&repository).ok(["-c", &script])
}

/// GitHub creates lightweight tags for releases, and its checkout action turns annotated tags into
/// lightweight tags. So both kinds must work. The suffix `-1` is the Debian revision.
#[test]
#[ignore = "needs git"]
fn tagged_commit_has_the_plain_version() {
    assert_eq!(package_version_after(&["tag v1.2.3"]), "1.2.3-1\n");
    assert_eq!(package_version_after(&["tag -a -m release v1.2.3"]), "1.2.3-1\n");
}

/// In Debian's order, `1.2.3~git` is before `1.2.3`, and `1.2.3+git` is after it.
#[test]
#[ignore = "needs git"]
fn untagged_commit_sorts_before_or_after_the_release() {
    let commit = "commit --allow-empty -m second";

    let after_release = package_version_after(&["tag v1.2.3", commit]);
    assert!(after_release.starts_with("1.2.3+git"), "{after_release}");

    let before_release = package_version_after(&["tag v1.2.2", commit]);
    assert!(before_release.starts_with("1.2.3~git"), "{before_release}");

    let without_tags = package_version_after(&[]);
    assert!(without_tags.starts_with("1.2.3~git"), "{without_tags}");
}
