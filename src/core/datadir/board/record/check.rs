//! Converts, checks and repairs the small files at startup, and reports their damage.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::system::{rename_durably, write_atomic};
use solder_engine::storage::repair_log::RepairLog;

use super::{CheckedFile, KINDS, Kind, create_dir, list};
use crate::board::checksum_line::{self, Integrity};
use crate::migrate;

/// Replaces a file whose loss has been reported. Its reader still finds it damaged, but the next
/// start does not count the same damage again.
const LOST: &str = "# The content of this file was lost.\n";

/// The directory must be locked, and have the current format. No failure prevents the start.
pub fn check(data_dir: &Path, repairs: &RepairLog, may_repair: bool) {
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
    let found = migrate::record::locate(data_dir, &path.to_string_lossy());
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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::board::record::{EXPIRED, RENAMED, WEAR};

    /// Returns the number of repaired files.
    fn run_check(dir: &Path) -> usize {
        let repairs = RepairLog::load(crate::board::host::BoardHost::new(dir), 1);
        check(dir, &repairs, true);
        assert_eq!(repairs.unrepaired_file.get(), None);
        repairs.get().repaired.len()
    }

    #[test]
    fn every_kind_corrects_one_bit_and_detects_worse_damage() {
        for kind in KINDS.iter().filter(|kind| kind.if_lost.is_some()) {
            let dir = tempfile::TempDir::new().unwrap();
            let file = kind.device_file(dir.path(), "pump");
            file.write(if file.is_toml() { "off = true\n" } else { r#"{"off":true}"# }).unwrap();
            let intact = fs::read(file.path()).unwrap();

            for bit in 0..intact.len() * 8 {
                let mut bytes = intact.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(file.decode(&bytes).unwrap(), file.decode(&intact).unwrap());

                bytes[(bit / 8 + 9) % intact.len()] ^= 1;
                assert!(file.decode(&bytes).is_err(), "{}, bit {bit}", kind.path);
                assert!(file.decode(&intact[..bit / 8]).is_err(), "{}, bit {bit}", kind.path);
            }

            fs::write(file.path(), [0; 64]).unwrap();
            assert_eq!([run_check(dir.path()), run_check(dir.path())], [1, 0], "{}", kind.path);
            assert!(file.read().is_err());
        }
    }

    #[test]
    fn an_older_file_reads_the_same_before_and_after_its_conversion() {
        let hash = "0f".repeat(32);
        for (kind, path, text, body) in [
            (EXPIRED, "tls/expired-tokens", format!("{hash}\n"), format!("[\"{hash}\"]")),
            (WEAR, "db/wear.json", "[]".into(), "[]".into()),
            (RENAMED, RENAMED.path, "light".into(), "\"light\"".into()),
        ] {
            let temp = tempfile::TempDir::new().unwrap();
            let dir = temp.path();
            fs::create_dir(dir.join(path).parent().unwrap()).unwrap();
            fs::write(dir.join(path), text).unwrap();

            assert_eq!(kind.file(dir).read().unwrap(), Some(body.clone()));
            assert_eq!(run_check(dir), 0);
            assert_eq!(
                fs::read_to_string(dir.join(kind.path)).unwrap(),
                checksum_line::prepend(&body)
            );
        }
    }
}
