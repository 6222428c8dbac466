//! `singleton run|release NAME`: the arguments of [`crate::singleton`].

use std::cell::OnceCell;

use clap::{Args, Parser, ValueEnum};
use solder_cli::{GlobalArgs, LongRunning, Session};
use solder_cli_base::CliResult;
use solder_client::client::Client;
use solder_service_runtime::SingletonKeys;

use crate::singleton;

#[derive(Args)]
pub(crate) struct SingletonArgs {
    step: Step,
    /// The systemd service to run.
    name: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum Step {
    /// Wait for the lock, and run the service while this board holds it.
    Run,
    /// Kill the service, remove the floating IP and release the lock.
    Release,
}

#[derive(Parser)]
struct ClientFlags {
    #[command(flatten)]
    globals: GlobalArgs,
}

pub(crate) fn run(args: &SingletonArgs) -> CliResult {
    let announcement = OnceCell::new();
    let connect = |flags: &[String], unit: &str| {
        let mut client = connect(flags)?;
        if let Some(client) = &mut client {
            announcement.get_or_init(|| long_running(unit).start(client));
        }
        Ok(client)
    };

    match args.step {
        Step::Run => singleton::run(&args.name, &connect),
        Step::Release => singleton::release(&args.name, &connect),
    }
}

fn long_running(unit: &str) -> LongRunning {
    let writable = SingletonKeys { unit }.written_prefixes();
    LongRunning::new(format!("singleton {unit}")).with_unit_token(writable)
}

fn connect(flags: &[String]) -> CliResult<Option<Client>> {
    // A singleton prints no result, so an invalid SOLDER_WRITE_OUT must not stop it.
    let mut args = vec!["solder".to_owned(), "--write-out=simple".to_owned()];
    args.extend_from_slice(flags);
    let Ok(flags) = ClientFlags::try_parse_from(args) else { return Ok(None) };

    let needs_server = true;
    let as_etcdctl = false;
    Ok(Some(Session::new(flags.globals, needs_server, as_etcdctl)?.client))
}
