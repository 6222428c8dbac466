//! Inspects the boot partition of a freshly flashed SD card, for `solder invite --card --package`.
//!
//! The board must install Solder's package at its first boot, but this command can write only to
//! the boot partition. So it checks that the package suits the image's architecture, and adds a
//! *hook* that runs `solder-install.sh`. The hook depends on the image:
//!
//! - An image with a `user-data` file uses cloud-init. The hook goes into `vendor-data`, which
//!   cloud-init also runs, so that the user's own file stays unchanged.
//! - Otherwise the hook is a line in `firstrun.sh`, which an argument in the kernel's `cmdline.txt`
//!   runs. Raspberry Pi Imager may already have created both the script and the argument.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::read_if_exists;
use crate::{CliError, CliResult};

const VENDOR_DATA: &str = include_str!("vendor-data");
const FIRSTRUN: &str = include_str!("firstrun.sh");
const FIRSTRUN_HOOK: &str = "sh /boot/firmware/solder-install.sh enable";
/// Raspberry Pi Imager's way to run `firstrun.sh`, with the mount point of Raspberry Pi OS 12.
const KERNEL_ARGUMENTS: &str = "systemd.run=/boot/firmware/firstrun.sh \
                                systemd.run_success_action=reboot systemd.unit=kernel-command-line.target";

fn has_any(card: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| card.join(name).exists())
}

fn read_text(card: &Path, name: &str) -> CliResult<Option<String>> {
    let text = read_if_exists(&card.join(name))?.map(String::from_utf8).transpose();
    text.map_err(|_| CliError::other(format!("{name} on the card is not UTF-8. Save it as UTF-8")))
}

pub(super) fn check_boot_partition(card: &Path) -> CliResult {
    let problem = if !card.is_dir() {
        "is not a directory. Mount the card's boot partition, and pass its mount point"
    } else if !has_any(card, &["config.txt", "cmdline.txt", "user-data", "boot.scr", "extlinux"]) {
        "is not a boot partition. Pass the directory that has config.txt, usually bootfs or \
         system-boot"
    } else if has_any(card, &["solder.toml.txt"]) {
        "has a file solder.toml.txt. Rename it to solder.toml, or delete it"
    } else {
        return Ok(());
    };
    Err(CliError::other(format!("{} {problem}", card.display())))
}

/// The package architectures that the image may have.
fn architectures(card: &Path) -> CliResult<&'static [&'static str]> {
    let config = read_if_exists(&card.join("config.txt"))?;
    let is_64_bit =
        |file: &[u8]| String::from_utf8_lossy(file).lines().any(|line| line == "arm_64bit=1");

    Ok(match config {
        // Look for 32-bit kernels first, because the 32-bit Raspberry Pi OS also has a 64-bit
        // kernel.
        _ if has_any(card, &["kernel.img", "kernel7.img", "kernel7l.img"]) => &["armhf"],
        _ if has_any(card, &["kernel8.img", "kernel_2712.img"]) => &["arm64"],
        Some(config) if is_64_bit(&config) => &["arm64"],
        Some(_) => &["arm64", "armhf"],
        None => &["arm64", "armhf", "amd64"],
    })
}

/// Reads the package, and checks that the image can use it.
pub(super) fn read_package(path: &Path, card: &Path) -> CliResult<Vec<u8>> {
    let package = fs::read(path).map_err(|error| CliError::file(path, &error))?;
    let error = |problem: &str| CliError::other(format!("{} {problem}", path.display()));
    let dpkg = |action: &str| Command::new("dpkg-deb").args([action, "--"]).arg(path).output().ok();

    // Older packages lack the unit that imports the config file from the card. If this machine has
    // no dpkg-deb, only the first bytes of the file are checked.
    let contents = dpkg("--contents");
    let is_usable = contents.is_none_or(|output| {
        output.status.success()
            && String::from_utf8_lossy(&output.stdout).contains("/solder-import.service")
    });
    if !package.starts_with(b"!<arch>\ndebian-binary") || !is_usable {
        return Err(error(
            "is incomplete, too old, or not a Solder package. Use a current solder_*.deb",
        ));
    }

    let expected = architectures(card)?;
    let fields = dpkg("--field").map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    // Without dpkg-deb, only the file name tells the architecture.
    let is_for = |name: &&str| match &fields {
        Some(fields) => {
            fields.lines().any(|line| line.strip_prefix("Architecture: ") == Some(name))
        }
        None => path.to_string_lossy().ends_with(&format!("_{name}.deb")),
    };
    if !expected.iter().any(is_for) {
        let names = expected.join(" or ");
        return Err(error(&format!(
            "does not match the card's architecture. Use the {names} package"
        )));
    }
    Ok(package)
}

/// The files that make the image run `solder-install.sh`, in the order in which to write them.
pub(super) fn install_hooks(card: &Path) -> CliResult<Vec<(&'static str, String)>> {
    let unsupported = |problem: &str| {
        CliError::other(format!(
            "{problem}. Install Solder in the image yourself, and omit --package"
        ))
    };

    // A board that has booted leaves its status on the card. A new package is then only of use if
    // the installation failed, because the board tries again at each boot.
    let status = read_text(card, "solder-status.txt")?;
    if status.is_some_and(|text| !text.starts_with("Solder is not installed")) {
        let fix = "Omit --package, or flash the card again";
        return Err(CliError::other(format!(
            "the card has already booted with Solder installed. {fix}"
        )));
    }

    if has_any(card, &["user-data"]) {
        let old = read_text(card, "vendor-data")?.unwrap_or_default();
        // The first three lines include the comment that says that Solder wrote the file.
        let is_ours = old.lines().take(3).eq(VENDOR_DATA.lines().take(3));
        if !old.trim().is_empty() && !is_ours {
            return Err(unsupported(
                "the card has its own vendor-data, which Solder does not replace",
            ));
        }
        return Ok(vec![("vendor-data", VENDOR_DATA.to_owned())]);
    }

    let cmdline = read_text(card, "cmdline.txt")?.ok_or_else(|| {
        unsupported("the card has neither cloud-init's user-data nor cmdline.txt")
    })?;
    let mut script = read_text(card, "firstrun.sh")?.unwrap_or_else(|| FIRSTRUN.to_owned());
    if !script.contains(FIRSTRUN_HOOK) {
        // The hook goes first, because Raspberry Pi OS replaces the end of the script before
        // running it.
        let (shebang, rest) = script.split_once('\n').unwrap_or((&script, ""));
        script = format!("{shebang}\n{FIRSTRUN_HOOK}\n{rest}");
    }

    let mut files = vec![("firstrun.sh", script)];
    match cmdline.split_whitespace().find(|word| word.starts_with("systemd.run=")) {
        None => files.push(("cmdline.txt", format!("{} {KERNEL_ARGUMENTS}\n", cmdline.trim_end()))),
        Some(word) if word.ends_with("/firstrun.sh") => {}
        Some(word) => return Err(unsupported(&format!("cmdline.txt already has {word}"))),
    }
    Ok(files)
}
