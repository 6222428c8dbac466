//! `solder purge-warning`: prints what the cluster loses with this board's data, or nothing. The
//! package's script saves the text, because the binary is gone by the time of a purge.

use std::path::PathBuf;

use solder_base::system::act_as_owner;
use solder_config::Sources;
use solder_datadir::offline::Departure;

use crate::support::systemd::config_copy::ConfigCopy;
use crate::support::systemd::{Unit, next_start};
use crate::{CliError, CliResult, sections};

pub(crate) fn run() -> CliResult {
    let data_dir = service_data_dir(&next_start::sources(sections())?);
    let _owner = act_as_owner(&data_dir).map_err(|error| CliError::file(&data_dir, &error))?;

    if let Some(departure) = Departure::read(&data_dir) {
        outln!("{departure}");
    }
    Ok(())
}

/// The config file may be invalid, and in a chroot no systemd names the directory.
fn service_data_dir(sources: &Sources) -> PathBuf {
    let existing_dir = |sources: &Sources| {
        let data_dir = sources.program_settings(sections()).ok()?.data_dir;
        data_dir.exists().then_some(data_dir)
    };

    existing_dir(sources)
        .or_else(|| existing_dir(&ConfigCopy::previous()?.sources))
        .or_else(|| Some(Unit::find()?.state_dir()))
        .unwrap_or_else(|| PathBuf::from("/var/lib/solder"))
}
