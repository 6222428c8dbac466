//! Checks the arguments of `solder invite --card`: that the directory is the boot partition of an
//! SD card, and that the `--package` suits the image on that card.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Output};

use super::read_if_exists;
use crate::{CliError, CliResult, ErrorCode};

/// The first bytes of a `.deb` file.
const DEB_MAGIC: &[u8] = b"!<arch>\ndebian-binary";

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
    Err(CliError::other(format!("{} {problem}", card.display())).with_code(ErrorCode::InvalidInput))
}

/// Reads the package, and checks that the image can use it.
pub(super) fn read_package(path: &Path, card: &Path) -> CliResult<Vec<u8>> {
    // The wrong file may be a whole disk image, so the checks come before the rest is read.
    let mut start = Vec::new();
    File::open(path)
        .and_then(|file| file.take(DEB_MAGIC.len() as u64).read_to_end(&mut start))
        .map_err(|error| CliError::file(path, &error))?;
    let error = |problem: &str| {
        CliError::other(format!("{} {problem}", path.display())).with_code(ErrorCode::InvalidInput)
    };

    let is_usable = may_have_import_unit(path);
    if start != DEB_MAGIC || !is_usable {
        return Err(error(
            "is incomplete, too old, or not a Solder package. Use a current solder_*.deb",
        ));
    }

    let expected = architectures(card)?;
    if !is_built_for_any(path, expected) {
        let names = expected.join(" or ");
        return Err(error(&format!(
            "does not match the card's architecture. Use the {names} package"
        )));
    }
    fs::read(path).map_err(|error| CliError::file(path, &error))
}

/// The package must have the unit that imports the config file from the card. Without dpkg-deb,
/// this cannot be checked.
fn may_have_import_unit(package: &Path) -> bool {
    let Some(output) = dpkg_deb("--contents", package) else { return true };
    output.status.success()
        && String::from_utf8_lossy(&output.stdout).contains("/solder-import.service")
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

fn is_built_for_any(package: &Path, architectures: &[&str]) -> bool {
    let Some(output) = dpkg_deb("--field", package) else {
        // Without dpkg-deb, only the file name tells the architecture.
        let path = package.to_string_lossy();
        return architectures.iter().any(|name| path.ends_with(&format!("_{name}.deb")));
    };

    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| line.strip_prefix("Architecture: "))
        .any(|name| architectures.contains(&name))
}

/// Returns `None` if dpkg-deb cannot be run on this machine.
fn dpkg_deb(action: &str, package: &Path) -> Option<Output> {
    Command::new("dpkg-deb").args([action, "--"]).arg(package).output().ok()
}

pub(super) fn has_any(card: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| card.join(name).exists())
}
