//! `solder serve`: runs the server on this board until it is stopped.

use solder_backup::join::PendingJoin;
use solder_backup::server::check_restore_is_finished;
use solder_base::logging::hide_secrets;
use solder_config::{HostInfo, Settings, Sources};
use solder_daemon::DEMO_PID_VAR;
use solder_daemon::reload::Hooks;
use solder_datadir::board;
use solder_datadir::board::record::UNFINISHED_RESTORE;

use super::crash;
use crate::support::systemd::config_copy::{self, ConfigCopy};
use crate::support::systemd::exec_start;
use crate::{CliError, CliResult, ErrorCode, Program, sections};

pub(crate) fn run(flags: &solder_config::Flags) -> CliResult {
    solder_daemon::signals::remember_hangups();

    if let Ok(parent) = std::env::var(DEMO_PID_VAR) {
        crate::child::exit_with_parent(parent.parse().unwrap_or(-1)).map_err(|error| {
            CliError::other(format!("parent process {parent} has exited: {error}"))
        })?;
    }

    let copy = config_copy::own_invocation().and_then(|_| ConfigCopy::current());
    let served = prepare(flags, copy.as_ref()).and_then(|(settings, sources)| {
        let fallback_reason = copy.and_then(|copy| copy.fallback_reason);
        let components = Program::running().components;
        Ok(solder_daemon::serve(settings, sources, fallback_reason, reload_hooks(), components)?)
    });
    if let Err(error) = &served {
        // Report the error to systemd, so that `systemctl status` and `solder join` can show it.
        solder_daemon::notify::status(&hide_secrets(&error.to_string()));
    }
    served
}

/// Loads the settings, and makes sure that whatever acts for this server has the same
/// configuration. `copy` is root's copy, if this process is the server of `solder.service`.
fn prepare(
    flags: &solder_config::Flags,
    copy: Option<&ConfigCopy>,
) -> CliResult<(Settings, Sources)> {
    let mut sources = match copy {
        Some(copy) if copy.fallback_reason.is_some() => copy.sources.clone(),
        _ => Sources::read(flags, &HostInfo::detect(sections())?, None)?,
    };
    let mut settings = sources.settings(sections())?;
    reject_second_store(flags, &settings)?;

    // What `solder restore` and `solder join` have left for a plain process.
    check_restore_is_finished(UNFINISHED_RESTORE.file(&settings.data_dir).path())?;
    if copy.is_none()
        && let Some(pending) = PendingJoin::take(&settings)
    {
        pending.apply(&mut sources);
        settings = sources.settings(sections())?;
    }

    if let Some(copy) = copy
        && let Some(path) = sources.conflict_with(&copy.sources)
    {
        return Err(CliError::other(format!(
            "{} changed while the service was starting. systemd will retry",
            path.display()
        )));
    }

    crash::install_handler();
    for extension in Program::running().commands {
        extension.before_serving(&settings, &sources);
    }
    Ok((settings, sources))
}

/// An empty store at the service's address would look as if the board had lost its data. Another
/// binary, such as a developer's build, is not meant to be the service.
fn reject_second_store(flags: &solder_config::Flags, settings: &Settings) -> CliResult {
    if board::has_data(&settings.data_dir)
        || solder_config::is_separate_server(flags, &HostInfo::detect(sections())?)
        || config_copy::own_invocation().is_some()
        || !exec_start::runs_this_binary()
    {
        return Ok(());
    }

    let is_joining = settings.cluster.discovery.is_some();
    let command = if is_joining { "solder join" } else { "systemctl start solder" };
    Err(CliError::other(format!(
        "Solder is installed as a service, so this command would create a second, empty store\n\
         Run `sudo {command}` instead. To start a separate server, pass --data-dir"
    ))
    .with_code(ErrorCode::Rejected))
}

fn reload_hooks() -> Hooks {
    Hooks {
        is_service: config_copy::own_invocation().is_some(),
        root_copy: || ConfigCopy::current().map(|copy| copy.sources),
        arm: |sources| {
            let mut extensions = Program::running().commands.iter();
            extensions.try_for_each(|extension| extension.arm_fail_safe(sources))
        },
    }
}
