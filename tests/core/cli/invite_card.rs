//! `solder invite --card` prepares an SD card, so that a new board installs Solder and joins the
//! cluster at its first boot. These tests use a directory as the card's boot partition.
//!
//! The command creates an *invitation*, a secret URL with which a board can join, and writes it to
//! `solder.toml` on the card. With `--package`, it also copies the Debian package, and adds a
//! *hook* that installs it. The hook is in cloud-init's `vendor-data` if the image has cloud-init.
//! Otherwise it is in `firstrun.sh`, which the kernel command line in `cmdline.txt` starts.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use test_support::cli::Output;
use test_support::files::file_names;
use test_support::{Cli, Server, assert_contains, golden, require};

use super::access::start_kitchen_board;
use super::mock_server::{MockServer, Reply};

/// The name and the content of each file on a boot partition.
type Image<'a> = &'a [(&'a str, &'a str)];

/// A 64-bit image that Raspberry Pi Imager has configured with cloud-init.
const CLOUD_INIT_IMAGE: Image<'_> = &[
    ("kernel8.img", ""),
    ("cmdline.txt", "rootwait ds=nocloud;i=imager-1\n"),
    ("user-data", "#cloud-config\nhostname: pi\nruncmd:\n- [rfkill, unblock, wifi]\n"),
    ("meta-data", "instance-id: imager-1\n"),
    ("network-config", "network:\n  version: 2\n"),
];

/// Flags that install each of the fake packages.
const INSTALL_AMD64: &str = "--name shed --package solder_amd64.deb";
const INSTALL_ARM64: &str = "--name shed --package solder_arm64.deb";
const INSTALL_ARMHF: &str = "--name shed --package solder_armhf.deb";

/// The line that installs Solder from `firstrun.sh`, on images without cloud-init.
const FIRSTRUN_HOOK: &str = "sh /boot/firmware/solder-install.sh enable";

/// A server called `kitchen`. Its directory also holds the partition `boot` and the fake packages.
struct CardFixture {
    server: Server,
}

impl CardFixture {
    fn new(image: Image<'_>) -> CardFixture {
        let card = CardFixture { server: start_kitchen_board() };
        // Without dpkg-deb, Solder checks only the name and the first bytes of a package.
        for name in ["solder_arm64.deb", "solder_armhf.deb", "solder_amd64.deb"] {
            card.write(name, "!<arch>\ndebian-binary");
        }
        card.flash(image);
        card
    }

    fn path(&self, name: &str) -> PathBuf {
        self.server.path(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    /// Replaces all files on the partition.
    fn flash(&self, image: Image<'_>) {
        let boot = self.path("boot");
        if boot.exists() {
            fs::remove_dir_all(&boot).unwrap();
        }
        fs::create_dir(&boot).unwrap();
        for (name, text) in image {
            fs::write(boot.join(name), text).unwrap();
        }
    }

    /// Returns the files on the partition by name.
    fn files(&self) -> BTreeMap<String, String> {
        let boot = self.path("boot");
        let mut files = BTreeMap::new();
        for name in file_names(&boot) {
            let bytes = fs::read(boot.join(&name)).unwrap();
            files.insert(name, String::from_utf8_lossy(&bytes).into_owned());
        }
        files
    }

    fn cli(&self) -> Cli {
        self.server.cli().current_dir(self.server.dir())
    }

    /// Runs `solder invite --card` as on a machine without dpkg-deb.
    fn run_invite(&self, flags: &str) -> Output {
        self.cli().env("PATH", "/nonexistent").run(format!("invite --card boot {flags}"))
    }

    /// Like `run_invite`, but the command must succeed. Returns the files on the partition.
    #[track_caller]
    fn invite_and_read_files(&self, flags: &str) -> BTreeMap<String, String> {
        let output = self.run_invite(flags);
        assert!(output.is_success(), "{output:?}");

        // An invite URL has its secret after a `#`.
        let prints_secret = output.stdout.contains('#') || output.stderr.contains('#');
        assert!(!prints_secret, "{output:?}");
        self.files()
    }

    fn invitations(&self) -> Vec<Value> {
        let list = self.cli().json("invite list");
        list["invites"].as_array().cloned().unwrap_or_default()
    }

    /// Builds a real `solder_arm64.deb`, which has this architecture and only this systemd unit.
    fn build_package(&self, architecture: &str, unit: &str) {
        let script = format!(
            "umask 022
            rm -rf tree
            mkdir -p tree/DEBIAN
            touch tree/{unit}
            printf 'Package: solder\nVersion: 1\nArchitecture: {architecture}\n' >tree/DEBIAN/control
            dpkg-deb --build tree solder_arm64.deb"
        );
        self.cli().program("sh").ok(["-ec", &script]);
    }
}

#[test]
fn installs_through_vendor_data_and_keeps_the_cloud_init_files() {
    let card = CardFixture::new(CLOUD_INIT_IMAGE);

    let files = card.invite_and_read_files(INSTALL_ARM64);

    for (name, text) in CLOUD_INIT_IMAGE {
        assert_eq!(files[*name], *text);
    }
    assert!(files["vendor-data"].starts_with("#cloud-boothook\n#!/bin/sh\n"));
    assert!(files.contains_key("solder.deb"));
    assert!(files.contains_key("solder-install.sh"));
}

#[test]
fn another_lifetime_replaces_only_the_invitation() {
    const LAMP: &str = "[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n";
    let card = CardFixture::new(CLOUD_INIT_IMAGE);
    // The config file comes from Windows: UTF-16 with a byte order mark and CRLF.
    let windows_text = format!("\u{feff}{}", LAMP.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows_text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    card.write("shed.toml", utf16);

    let mut first_files =
        card.invite_and_read_files(&format!("{INSTALL_ARM64} --config shed.toml"));
    let mut second_files = card.invite_and_read_files(&format!("{INSTALL_ARM64} --ttl 7d"));

    // Only the config file changes, and it keeps the settings of the first run.
    let first_config = first_files.remove("solder.toml").unwrap();
    let config = second_files.remove("solder.toml").unwrap();
    assert_eq!(first_files, second_files);
    assert_ne!(first_config, config);
    assert!(config.starts_with("name = \"shed\"\ndiscovery = \"https://"), "{config}");
    assert!(config.ends_with(LAMP), "{config}");

    // The only invitation left is the one on the card, and it is for one board.
    assert_eq!(card.invitations().len(), 1);
    let list = card.cli().ok("invite list");
    // A row begins with the invitation's ID of 16 hex digits. "0 of 1" counts its uses.
    let invitation_id = &list[..16];
    assert_contains(&config, invitation_id);
    assert_contains(&list, "0 of 1");
}

#[test]
fn does_not_revoke_a_replaced_invitation_that_other_boards_may_use() {
    let card = CardFixture::new(&[]);
    // Unlike an invitation made for a card, this one has no limit on its uses.
    let shared_url = card.cli().ok("invite");
    card.flash(&[("config.txt", ""), ("solder.toml", &format!("discovery = {shared_url}"))]);

    card.invite_and_read_files("--name shed");

    assert_eq!(file_names(&card.path("boot")), ["config.txt", "solder.toml"]);
    assert_eq!(card.invitations().len(), 2);
}

#[test]
fn extends_an_existing_firstrun_script_once() {
    let body = "set +e\nrm -f /boot/firstrun.sh\nexit 0\n";
    let script = format!("#!/bin/bash\n{body}");
    let cmdline = "rootwait systemd.run=/boot/firstrun.sh systemd.unit=kernel-command-line.target";
    let card = CardFixture::new(&[("cmdline.txt", cmdline), ("firstrun.sh", &script)]);

    for _ in 0..2 {
        let files = card.invite_and_read_files(INSTALL_ARMHF);
        assert_eq!(files["firstrun.sh"], format!("#!/bin/bash\n{FIRSTRUN_HOOK}\n{body}"));
        assert_eq!(files["cmdline.txt"], cmdline);
    }
}

#[test]
fn creates_a_missing_firstrun_script_once() {
    let card = CardFixture::new(&[("cmdline.txt", "rootwait\r\n")]);
    let expected_cmdline = "rootwait systemd.run=/boot/firmware/firstrun.sh \
                            systemd.run_success_action=reboot \
                            systemd.unit=kernel-command-line.target\n";

    for _ in 0..2 {
        let files = card.invite_and_read_files(INSTALL_ARMHF);
        assert_eq!(files["firstrun.sh"].matches(FIRSTRUN_HOOK).count(), 1);
        assert_eq!(files["cmdline.txt"], expected_cmdline);
    }
}

/// Checks the error, and that neither the card nor the cluster has changed.
#[track_caller]
fn assert_rejected(card: &CardFixture, label: &str, flags: &str) {
    let files_before = card.files();

    let output = card.run_invite(flags);

    assert!(!output.is_success(), "{output:?}");
    golden::assert_message(label, &output.stderr);
    assert_eq!(card.files(), files_before, "{label}");
    assert!(card.invitations().is_empty(), "{label}");
}

#[test]
#[ignore = "slow"]
fn rejects_invalid_flags() {
    let card = CardFixture::new(CLOUD_INIT_IMAGE);
    card.write("typo.toml", "nmae = 1\n");

    for (label, flags) in [
        ("name in use", "--name kitchen"),
        ("several uses", "--name shed --uses 2"),
        ("invalid config", "--name shed --config typo.toml"),
        ("missing config", "--name shed --config missing.toml"),
        ("not a package", "--name shed --package typo.toml"),
    ] {
        assert_rejected(&card, label, flags);
    }
}

#[test]
#[ignore = "slow"]
fn rejects_a_package_for_another_architecture() {
    let card = CardFixture::new(&[]);
    // On a Raspberry Pi, `kernel7.img` is a 32-bit kernel, and `kernel8.img` is a 64-bit kernel.
    // The 32-bit Raspberry Pi OS has both, so an image with both needs armhf. `config.txt` marks a
    // Raspberry Pi image, which never takes amd64.
    let both_kernels: Image<'_> = &[("config.txt", ""), ("kernel7.img", ""), ("kernel8.img", "")];

    for (label, image, flags) in [
        ("armhf on a 64-bit kernel", CLOUD_INIT_IMAGE, INSTALL_ARMHF),
        ("arm64 on an image with a 32-bit kernel", both_kernels, INSTALL_ARM64),
        ("armhf with arm_64bit", &[("config.txt", "arm_64bit=1\n")], INSTALL_ARMHF),
        ("amd64", &[("config.txt", "")], INSTALL_AMD64),
    ] {
        card.flash(image);
        assert_rejected(&card, label, flags);
    }
}

#[test]
#[ignore = "slow"]
fn rejects_an_unsuitable_partition() {
    let card = CardFixture::new(&[]);
    let cases: [(&str, Image<'_>, &str); 6] = [
        ("empty", &[], "--name shed"),
        ("no way to run a script", &[("config.txt", "")], INSTALL_ARM64),
        // Windows editors often append `.txt` to a file name.
        ("misnamed config", &[("config.txt", ""), ("solder.toml.txt", "")], "--name shed"),
        // A board writes `solder-status.txt`, so this card is past its first boot.
        ("booted", &[("user-data", ""), ("solder-status.txt", "Solder is running")], INSTALL_ARM64),
        // In the last two cases, the place for the hook is taken by something that is not Solder's.
        (
            "foreign vendor-data",
            &[("user-data", ""), ("vendor-data", "#cloud-config\n")],
            INSTALL_ARM64,
        ),
        ("foreign script", &[("cmdline.txt", "systemd.run=/boot/mine.sh")], INSTALL_ARM64),
    ];

    for (label, image, flags) in cases {
        card.flash(image);
        assert_rejected(&card, label, flags);
    }
}

#[test]
fn a_failed_write_leaves_no_invitation_and_no_hook() {
    let card = CardFixture::new(CLOUD_INIT_IMAGE);
    // A directory with the name of the temporary file makes the write fail.
    fs::create_dir(card.path("boot/solder.toml.new")).unwrap();

    let output = card.run_invite(INSTALL_ARM64);

    assert_eq!(output.code, Some(1), "{output:?}");
    golden::assert_message("error", &output.stderr);
    assert!(card.invitations().is_empty());
    assert!(!card.path("boot/vendor-data").exists());
}

#[test]
fn a_failed_revocation_is_reported_with_the_failed_write() {
    let boot = tempfile::tempdir().unwrap();
    fs::write(boot.path().join("config.txt"), "").unwrap();
    // A directory with the name of the temporary file makes the write fail.
    fs::create_dir(boot.path().join("solder.toml.new")).unwrap();

    // The mock server sends these replies in order. The command lists the members to check that the
    // name is free, and the invitations to find one that is already on the card. `{}` is an empty
    // list. It then creates an invitation, and tries to revoke it after the failed write.
    let member_list = Reply::ok(json!({}));
    let invitation_list = Reply::ok(json!({}));
    let invitation = Reply::ok(json!({"id": "89ab", "url": "https://127.0.0.1:2380/join/89ab"}));
    let revocation =
        Reply::error(403, json!({"code": 7, "message": "etcdserver: permission denied"}));
    let server =
        MockServer::with_replies(vec![member_list, invitation_list, invitation, revocation]);

    let cli = Cli::new().endpoint(server.address);
    let stderr = cli.fails(format!("invite --name shed --card {}", boot.path().display()));

    golden::assert_message("error", &stderr);
}

#[test]
#[ignore = "needs dpkg-deb"]
fn dpkg_deb_checks_the_content_of_the_package() {
    require::programs(&["dpkg-deb"]);
    let card = CardFixture::new(CLOUD_INIT_IMAGE);
    let invite = format!("invite --card boot {INSTALL_ARM64}");

    card.build_package("armhf", "solder-import.service");
    golden::assert_message("wrong architecture", &card.cli().run(&invite).stderr);

    // Older versions lack the unit that reads the config file from the card.
    card.build_package("arm64", "solder.service");
    golden::assert_message("too old", &card.cli().run(&invite).stderr);

    card.build_package("arm64", "solder-import.service");
    card.cli().ok(&invite);
}
