//! `solder invite --card`, with a directory as the boot partition. tests/system/first-boot.sh boots
//! such partitions.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use test_support::skip;

use super::access::kitchen;
use super::board::{Board, Ended};
use super::moves::solder;
use super::scripted::{Reply, Scripted};

const CLOUD_INIT: &[(&str, &str)] = &[
    ("kernel8.img", ""),
    ("cmdline.txt", "rootwait ds=nocloud;i=imager-1\n"),
    ("user-data", "#cloud-config\nhostname: pi\nruncmd:\n- [rfkill, unblock, wifi]\n"),
    ("meta-data", "instance-id: imager-1\n"),
    ("network-config", "network:\n  version: 2\n"),
];

struct Card {
    board: Board,
    dir: TempDir,
}

impl Card {
    fn with(files: &[(&str, &str)]) -> Card {
        let card = Card { board: kitchen(), dir: TempDir::new().expect("a temporary directory") };
        card.flash(files);
        card
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn flash(&self, files: &[(&str, &str)]) {
        let _ = fs::remove_dir_all(self.path("boot"));
        fs::create_dir(self.path("boot")).expect("a new directory");
        for (name, text) in files {
            fs::write(self.path("boot").join(name), text).expect("a writable file");
        }
    }

    fn files(&self) -> BTreeMap<String, String> {
        let entries = fs::read_dir(self.path("boot"))
            .expect("a directory")
            .map(|entry| entry.expect("a file"));
        let read =
            |path| String::from_utf8_lossy(&fs::read(path).expect("a readable file")).into_owned();
        entries
            .map(|entry| (entry.file_name().to_string_lossy().into_owned(), read(entry.path())))
            .collect()
    }

    /// Writes files that look like packages to a machine without dpkg-deb, and runs the command on
    /// such a machine.
    fn invite(&self, arguments: &str) -> Ended {
        for name in ["solder_arm64.deb", "solder_armhf.deb", "solder_amd64.deb"] {
            fs::write(self.path(name), "!<arch>\ndebian-binary").expect("a writable file");
        }
        self.invite_with_path(arguments, "/nonexistent")
    }

    fn invite_with_path(&self, arguments: &str, path: &str) -> Ended {
        let mut command = self.board.command(&["invite", "--card", "boot"]);
        command.args(arguments.split(' ')).current_dir(&self.dir).env("PATH", path);
        let output = command.output().expect("solder runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code().expect("a status"), text(&output.stdout), text(&output.stderr))
    }

    fn prepare(&self, arguments: &str) -> BTreeMap<String, String> {
        let (status, output, errors) = self.invite(arguments);
        assert_eq!(status, 0, "{errors}");
        assert!(
            !format!("{output}{errors}").contains('#'),
            "the secret is printed: {output}{errors}"
        );
        self.files()
    }

    fn invitations(&self) -> Vec<Value> {
        let list: Value =
            serde_json::from_str(&self.board.ok(&["invite", "list", "-w", "json"])).expect("JSON");
        list["invites"].as_array().cloned().unwrap_or_default()
    }
}

#[test]
fn cloud_init_files_are_kept_and_a_second_run_replaces_only_the_invitation() {
    let card = Card::with(CLOUD_INIT);
    let windows = "\u{feff}[devices.lamp]\r\nline = \"GPIO17\"\r\ndirection = \"output\"\r\n";
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(card.path("shed.toml"), utf16).expect("a writable file");
    let mut first = card.prepare("--name shed --package solder_arm64.deb --config shed.toml");
    for (name, text) in CLOUD_INIT {
        assert_eq!(first[*name], *text);
    }
    assert!(first["vendor-data"].starts_with("#cloud-boothook\n#!/bin/sh\n"));
    assert!(first.contains_key("solder.deb") && first.contains_key("solder-install.sh"));

    let mut second = card.prepare("--name shed --package solder_arm64.deb");
    let config = second.remove("solder.toml").expect("a config file");
    assert_ne!(first.remove("solder.toml").as_ref(), Some(&config));
    assert_eq!(first, second);
    assert!(config.starts_with("name = \"shed\"\ndiscovery = \"https://"), "{config}");
    assert!(
        config.ends_with("[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n"),
        "{config}"
    );
    let invitations = card.invitations();
    assert_eq!(invitations.len(), 1, "{invitations:?}");
    let listed = card.board.ok(&["invite", "list"]);
    assert!(listed.contains("0 of 1") && config.contains(&listed[..16]), "{listed}");
}

#[test]
fn an_invitation_for_several_boards_is_not_revoked() {
    let card = Card::with(&[]);
    let url = card.board.ok(&["invite"]);
    card.flash(&[("config.txt", ""), ("solder.toml", &format!("discovery = {url}"))]);
    assert_eq!(Vec::from_iter(card.prepare("--name shed").keys()), ["config.txt", "solder.toml"]);
    assert_eq!(card.invitations().len(), 2);
}

#[test]
fn firstrun_is_extended_or_created_once() {
    let hook = "sh /boot/firmware/solder-install.sh enable";
    let imager = "set +e\nrm -f /boot/firstrun.sh\nexit 0\n";
    let cmdline = "rootwait systemd.run=/boot/firstrun.sh systemd.unit=kernel-command-line.target";
    let card =
        Card::with(&[("cmdline.txt", cmdline), ("firstrun.sh", &format!("#!/bin/bash\n{imager}"))]);
    for _ in 0..2 {
        let files = card.prepare("--name shed --package solder_armhf.deb");
        assert_eq!(files["firstrun.sh"], format!("#!/bin/bash\n{hook}\n{imager}"));
        assert_eq!(files["cmdline.txt"], cmdline);
    }
    card.flash(&[("cmdline.txt", "rootwait\r\n")]);
    for _ in 0..2 {
        let files = card.prepare("--name shed --package solder_armhf.deb");
        assert_eq!(files["firstrun.sh"].matches(hook).count(), 1);
        let expected = "rootwait systemd.run=/boot/firmware/firstrun.sh systemd.run_success_action=reboot \
                        systemd.unit=kernel-command-line.target\n";
        assert_eq!(files["cmdline.txt"], expected);
    }
}

#[test]
fn invalid_input_changes_neither_the_card_nor_the_cluster() {
    let card = Card::with(&[]);
    fs::write(card.path("typo.toml"), "nmae = 1\n").expect("a writable file");
    let arm64 = "--name shed --package solder_arm64.deb";
    type Files<'a> = &'a [(&'a str, &'a str)];
    let cases: &[(Files<'_>, &str, &str)] = &[
        (&[], "--name shed", "is not a boot partition"),
        (CLOUD_INIT, "--name kitchen", "already has a board named kitchen"),
        (CLOUD_INIT, "--name shed --uses 2", "cannot be used with"),
        (CLOUD_INIT, "--name shed --config typo.toml", "line 1: unknown key `nmae`"),
        (CLOUD_INIT, "--name shed --config missing.toml", "missing.toml"),
        (CLOUD_INIT, "--name shed --package typo.toml", "not a Solder package"),
        (CLOUD_INIT, "--name shed --package solder_armhf.deb", "Use the arm64 package"),
        (
            &[("config.txt", ""), ("kernel7.img", ""), ("kernel8.img", "")],
            arm64,
            "Use the armhf package",
        ),
        (
            &[("config.txt", "arm_64bit=1\n")],
            "--name shed --package solder_armhf.deb",
            "Use the arm64 package",
        ),
        (
            &[("config.txt", "")],
            "--name shed --package solder_amd64.deb",
            "Use the arm64 or armhf package",
        ),
        (&[("config.txt", "")], arm64, "neither cloud-init's user-data nor cmdline.txt"),
        (&[("config.txt", ""), ("solder.toml.txt", "")], "--name shed", "Rename it"),
        (
            &[("user-data", ""), ("solder-status.txt", "Solder is running")],
            arm64,
            "has already booted",
        ),
        (&[("user-data", ""), ("vendor-data", "#cloud-config\n")], arm64, "its own vendor-data"),
        (
            &[("cmdline.txt", "systemd.run=/boot/mine.sh")],
            arm64,
            "already has systemd.run=/boot/mine.sh",
        ),
    ];
    for (files, arguments, expected) in cases {
        card.flash(files);
        let before = card.files();
        let (status, _, errors) = card.invite(arguments);
        assert!(status != 0 && errors.contains(expected), "{arguments}: {errors}");
        assert_eq!(card.files(), before, "{arguments}");
    }
    assert!(card.invitations().is_empty());
}

#[test]
fn a_failed_write_leaves_no_invitation_and_no_hook() {
    let card = Card::with(CLOUD_INIT);
    fs::create_dir(card.path("boot/solder.toml.new")).expect("a new directory");
    let (status, _, errors) = card.invite("--name shed --package solder_arm64.deb");
    assert!(status == 1 && errors.contains("cannot write boot/solder.toml"), "{errors}");
    assert!(card.invitations().is_empty() && !card.path("boot/vendor-data").exists());
}

#[test]
fn a_failed_revocation_is_reported_with_the_failed_write() {
    let card = TempDir::new().expect("a temporary directory");
    fs::write(card.path().join("config.txt"), "").expect("a writable file");
    fs::create_dir(card.path().join("solder.toml.new")).expect("a new directory");
    let ok = |body: &str| Reply::Whole(200, body.to_owned());
    let invitation = ok(r#"{"id":"89ab","url":"https://127.0.0.1:2380/join/89ab"}"#);
    let denied =
        Reply::Whole(403, r#"{"code":7,"message":"etcdserver: permission denied"}"#.to_owned());
    // The responses to the member list, the invitation list, the new invitation and its revocation.
    let server = Scripted::new(vec![ok("{}"), ok("{}"), invitation, denied]);
    let mut command =
        solder(&[server.address.to_string()], &["invite", "--name", "shed", "--card"]);
    let output = command.arg(card.path()).output().expect("solder runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && errors.starts_with("Error: cannot write"),
        "{errors}"
    );
    assert!(
        errors.contains("permission denied") && errors.contains("`solder invite remove 89ab`"),
        "{errors}"
    );
}

#[test]
fn dpkg_checks_the_content_of_the_package() {
    if Command::new("dpkg-deb").arg("--version").output().is_err() {
        return skip::missing("dpkg-deb");
    }
    let card = Card::with(CLOUD_INIT);
    for (architecture, unit, expected) in [
        ("armhf", "solder-import.service", "Use the arm64 package"),
        ("arm64", "solder.service", "too old"),
        ("arm64", "solder-import.service", "Eject the card"),
    ] {
        let script = format!(
            "umask 022; rm -rf tree; mkdir -p tree/DEBIAN; touch tree/{unit}
            printf 'Package: solder\nVersion: 1\nArchitecture: {architecture}\n' >tree/DEBIAN/control
            dpkg-deb --build tree solder_arm64.deb"
        );
        let built = Command::new("sh")
            .args(["-ec", &script])
            .current_dir(&card.dir)
            .output()
            .expect("sh runs");
        assert!(built.status.success(), "{built:?}");
        let path = std::env::var("PATH").expect("a PATH");
        let (_, _, errors) = card.invite_with_path("--name shed --package solder_arm64.deb", &path);
        assert!(errors.contains(expected), "{errors}");
    }
}
