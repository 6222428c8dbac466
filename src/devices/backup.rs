//! What backups do for devices. A full backup needs nothing more than the core saves: the config
//! files, the programs that they name, and the board's record.

#[cfg(feature = "gpio")]
use std::path::Path;

#[cfg(feature = "gpio")]
use solder_base::types::Bytes;

impl solder_backup::Part for crate::Devices {
    /// The snapshot may go to a new SD card, which knows only from its keys that an output is off.
    #[cfg(feature = "gpio")]
    fn salvaged_keys(&self, data_dir: &Path) -> Vec<(Bytes, Bytes)> {
        let runtime_dir = Path::new(solder_process::systemd::RUNTIME_DIR);
        solder_device_runtime::saved_keys_of_stopped_outputs(data_dir, runtime_dir)
    }
}
