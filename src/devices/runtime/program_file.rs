//! The file `past/programs.json`, which identifies renamed devices that share a program.
//!
//! The cluster knows only a program's path, because its arguments may contain a password. This
//! file has a checksum of each device's command line, under the name that the cluster uses:
//!
//! ```text
//!   {"boiler":2915743041,"fan":77120394}
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use solder_base::tls::sha256;
use solder_datadir::board::record;

use super::hardware::{SensorConfig, SensorSource};
use super::settings::{DeviceConfig, HardwareKind};

/// By device name.
pub(super) type Checksums = BTreeMap<String, u32>;

/// Returns a checksum for each device that runs a program.
pub(super) fn argument_checksums(devices: &BTreeMap<String, DeviceConfig>) -> Checksums {
    let mut checksums = Checksums::new();
    for (name, device) in devices {
        if let HardwareKind::Program(program)
        | HardwareKind::Sensor(SensorConfig {
            source: SensorSource::Program(program), ..
        }) = &device.kind
        {
            let hash = sha256(program.argv.join(" ").as_bytes());
            let prefix = hash.first_chunk().expect("SHA-256 has 32 bytes");
            checksums.insert(name.clone(), u32::from_be_bytes(*prefix));
        }
    }
    checksums
}

/// A missing or damaged file counts as empty.
pub(super) fn read(data_dir: &Path) -> Checksums {
    record::PROGRAMS.file(data_dir).load_if_intact().unwrap_or_default()
}

/// Replaces the file, unless it is up to date.
pub(super) fn update(data_dir: &Path, checksums: &Checksums) -> io::Result<()> {
    if read(data_dir) == *checksums {
        return Ok(());
    }
    Ok(record::PROGRAMS.file(data_dir).store(checksums)?)
}
