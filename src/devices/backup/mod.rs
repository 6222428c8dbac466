//! What backups do for devices. A full backup needs nothing more than the core saves: the config
//! files, the programs that they name, and the board's record.

#[cfg(feature = "gpio")]
mod salvage;

#[cfg(feature = "gpio")]
use {
    solder_base::types::Bytes, solder_cli_base::CliResult, solder_replica::snapshot::Salvage,
    std::path::Path,
};

impl solder_backup::Part for crate::Devices {
    #[cfg(feature = "gpio")]
    fn salvaged_keys(&self, data_dir: &Path, salvage: &Salvage) -> CliResult<Vec<(Bytes, Bytes)>> {
        salvage::saved_keys(data_dir, salvage.store())
    }
}
