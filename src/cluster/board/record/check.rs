//! Converts, checks and repairs the small files at startup, and reports their damage.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::system::{rename_durably, write_atomic};

use super::{CheckedFile, KINDS, Kind, create_dir, legacy, list};
use crate::board::checksum_line::{self, Integrity};
use crate::board::repair_log::RepairLog;

/// Replaces a file whose loss has been reported. Its reader still finds it damaged, but the next
/// start does not count the same damage again.
const LOST: &str = "# The content of this file was lost.\n";

/// The directory must be locked, and have the current format. No failure prevents the start.
pub(crate) fn check(data_dir: &Path, repairs: &RepairLog, may_repair: bool) {
    let mut paths = list(data_dir).unwrap_or_default();
    paths.extend(KINDS.iter().map(|kind| PathBuf::from(kind.path)));
    paths.sort();
    paths.dedup();

    for path in paths {
        let Some(&Kind { if_lost: Some(if_lost), .. }) = Kind::of(&path) else { continue };
        let file = CheckedFile::at(data_dir.join(&path));
        if let Err(error) = move_into_place(data_dir, &path) {
            log::warn!("cannot create {}: {error}", file.path().display());
        }

        match check_file(&file, if_lost, may_repair) {
            Ok(None) => {}
            Ok(Some(part)) => {
                log::warn!("repaired damage to {part}");
                repairs.on_repaired(&part);
            }
            Err(error) => {
                let problem = format!("{} failed its check at startup: {error}", path.display());
                log::warn!("{problem}");
                repairs.unrepaired_file.get_or_init(|| problem);
            }
        }
    }
}

fn move_into_place(data_dir: &Path, path: &Path) -> io::Result<()> {
    let found = legacy::locate(data_dir, &path.to_string_lossy());
    if found != data_dir.join(path) {
        create_dir(data_dir)?;
        rename_durably(&found, &data_dir.join(path))?;
    }
    Ok(())
}

/// Returns a description of the file if it has been repaired.
fn check_file(file: &CheckedFile, if_lost: &str, may_repair: bool) -> io::Result<Option<String>> {
    let Some(bytes) = file.read_bytes()? else { return Ok(None) };
    let (_, integrity) = checksum_line::verify(&bytes);
    if integrity == Integrity::Intact || bytes == LOST.as_bytes() {
        return Ok(None);
    }

    let path = file.path().display();
    match file.decode(&bytes) {
        Ok(body) if integrity == Integrity::Unknown => {
            if let Err(error) = file.write(&body) {
                log::warn!("{error}. The file has no checksum until the next start");
            }
            Ok(None)
        }
        _ if !may_repair => Err(io::Error::other("it is damaged, and `auto-repair` is false")),
        Ok(body) => {
            file.write(&body)?;
            Ok(Some(path.to_string()))
        }
        Err(_) => {
            write_atomic(file.path(), LOST)?;
            Ok(Some(format!("{path} (its content was lost, so {if_lost})")))
        }
    }
}
