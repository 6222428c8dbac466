//! Selects the configuration for a start of `solder.service`.
//!
//! A typo may stay unnoticed until the next power cut, when nobody is there to correct it. So if
//! the configuration is invalid, the service starts with a *fallback*: the files, variables and
//! flags in root's previous copy. Root makes that choice, and the server follows root's copy, so
//! that the server, device programs and `fail-safe` always agree.

use solder_base::logging::hide_secrets;
use solder_config::{HostInfo, Settings, Sources};
use solder_datadir::board;

use crate::support::systemd::config_copy::ConfigCopy;
use crate::support::systemd::exec_start;
use crate::support::systemd::service_user::ServiceUser;
use crate::{CliResult, sections};

/// Returns `None` if the server cannot start, so that the previous copy must stay. If no valid
/// configuration is known, the result may be invalid too. The server then reports the error.
pub(super) fn select(user: &ServiceUser, previous: Option<&ConfigCopy>) -> Option<ConfigCopy> {
    // The server's flags come from the unit's `ExecStart`. They are unknown if a script starts it.
    let flags = exec_start::flags(sections());
    let is_complete = flags.is_some();

    user.run(|| {
        let sources = read(&flags.unwrap_or_default());
        if is_complete
            && let Some(error) = find_error(&sources)
            && let Some((settings, fallback)) = previous.and_then(last_valid)
        {
            return keeps_cluster(&settings).then(|| ConfigCopy::fallback(fallback, error));
        }
        Some(ConfigCopy::new(sources.ok()?, is_complete))
    })
}

/// Returns why a start would reject the configuration now. The caller must have the unit's
/// environment.
pub(super) fn current_error(user: &ServiceUser) -> Option<String> {
    let flags = exec_start::flags(sections())?;
    user.run(|| find_error(&read(&flags)))
}

fn read(flags: &solder_config::Flags) -> CliResult<Sources> {
    Ok(Sources::read(flags, &HostInfo::detect(sections())?, None)?)
}

fn find_error(sources: &CliResult<Sources>) -> Option<String> {
    let message = match sources {
        Ok(sources) => validate(sources).err()?.to_string(),
        Err(error) => error.to_string(),
    };
    Some(hide_secrets(&message))
}

fn validate(sources: &Sources) -> CliResult<Settings> {
    let settings = sources.settings(sections())?;
    solder_daemon::check_provided_files(&settings)?;
    Ok(settings)
}

/// Returns the newest valid configuration in `previous`.
fn last_valid(previous: &ConfigCopy) -> Option<(Settings, Sources)> {
    if !previous.is_complete {
        return None;
    }

    // A reload does not open certificates, so an edit that waits for a restart may be invalid too.
    let newest = previous.next.as_ref().unwrap_or(&previous.sources);
    [newest.for_restart(), newest.clone()]
        .into_iter()
        .find_map(|sources| Some((validate(&sources).ok()?, sources)))
}

/// Outdated settings must never create a cluster. The invalid file may be the one that has the
/// invite URL or the new place of the data, or that no longer has `force-new-cluster`.
fn keeps_cluster(settings: &Settings) -> bool {
    board::has_data(&settings.data_dir) && !settings.cluster.force_new_cluster
}
