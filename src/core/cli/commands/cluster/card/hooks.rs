//! Makes a freshly flashed image install Solder at its first boot.
//!
//! `solder invite --card --package` can write only to the boot partition. So it adds a
//! *hook* that runs `solder-install.sh`. The hook depends on the image:
//!
//! - An image with a `user-data` file uses cloud-init. The hook goes into `vendor-data`, which
//!   cloud-init also runs, so that the user's own file stays unchanged.
//! - Otherwise the hook is a line in `firstrun.sh`, which an argument in the kernel's `cmdline.txt`
//!   runs. Raspberry Pi Imager may already have created both the script and the argument.
//!
//! Ubuntu uses cloud-init, and so does Raspberry Pi OS 13 after its first release. Version 12 uses
//! `firstrun.sh`.
//!
//! Each step of the installation syncs its result before it deletes its input, so the next boot
//! continues after a power cut. This does not cover the image's own first-boot steps, such as
//! resizing the root partition.

use std::path::Path;

use super::image::has_any;
use super::read_if_exists;
use crate::{CliError, CliResult, ErrorCode};

const VENDOR_DATA: &str = include_str!("vendor-data");
const FIRSTRUN: &str = include_str!("firstrun.sh");
const FIRSTRUN_HOOK: &str = "sh /boot/firmware/solder-install.sh enable";
/// Raspberry Pi Imager's way to run `firstrun.sh`, with the mount point of Raspberry Pi OS 12.
const KERNEL_ARGUMENTS: &str = "systemd.run=/boot/firmware/firstrun.sh \
                                systemd.run_success_action=reboot systemd.unit=kernel-command-line.target";

/// The names and contents of files for the boot partition, in the order in which to write them.
type HookFiles = Vec<(&'static str, String)>;

/// Returns the files that make the image run `solder-install.sh`. Writes nothing.
pub(super) fn plan(card: &Path) -> CliResult<HookFiles> {
    // A board that has booted leaves its status on the card. A new package is then only of use if
    // the installation failed, because the board tries again at each boot.
    let status = read_text(card, "solder-status.txt")?;
    if status.is_some_and(|text| !text.starts_with("Solder is not installed")) {
        let fix = "Omit --package, or flash the card again";
        return Err(CliError::other(format!(
            "the card has already booted with Solder installed. {fix}"
        ))
        .with_code(ErrorCode::Rejected));
    }

    let uses_cloud_init = has_any(card, &["user-data"]);
    if uses_cloud_init { cloud_init_hook(card) } else { firstrun_hook(card) }
}

fn cloud_init_hook(card: &Path) -> CliResult<HookFiles> {
    let old = read_text(card, "vendor-data")?.unwrap_or_default();
    // The first three lines include the comment that says that Solder wrote the file.
    let is_ours = old.lines().take(3).eq(VENDOR_DATA.lines().take(3));
    if !old.trim().is_empty() && !is_ours {
        return Err(unsupported("the card has its own vendor-data, which Solder does not replace"));
    }

    Ok(vec![("vendor-data", VENDOR_DATA.to_owned())])
}

fn firstrun_hook(card: &Path) -> CliResult<HookFiles> {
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

fn read_text(card: &Path, name: &str) -> CliResult<Option<String>> {
    let text = read_if_exists(&card.join(name))?.map(String::from_utf8).transpose();
    text.map_err(|_| {
        CliError::other(format!("{name} on the card is not UTF-8. Save it as UTF-8"))
            .with_code(ErrorCode::InvalidInput)
    })
}

fn unsupported(problem: &str) -> CliError {
    CliError::other(format!("{problem}. Install Solder in the image yourself, and omit --package"))
        .with_code(ErrorCode::Unsupported)
}
