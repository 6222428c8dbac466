//! `solder purge-warning`: prints what the cluster loses with this board's data, or nothing. The
//! package's script saves the text, because the binary is gone by the time of a purge.

use solder_base::system::act_as_owner;
use solder_cluster::startup::Departure;

use super::check_downgrade::service_data_dir;
use crate::support::systemd::next_start;
use crate::{CliError, CliResult, sections};

pub(crate) fn run() -> CliResult {
    let data_dir = service_data_dir(&next_start::sources(sections())?);
    let _owner = act_as_owner(&data_dir).map_err(|error| CliError::file(&data_dir, &error))?;

    if let Some(departure) = Departure::read(&data_dir) {
        outln!("{departure}");
    }
    Ok(())
}
