//! `solder discovery`: creates a discovery URL for a new cluster (`new`), or runs a standalone discovery service
//! (`serve`).

mod new;

use clap::{Args, Subcommand};
use solder_server::{config, run};

use crate::{CliError, CliResult, GlobalArgs, Session};

#[derive(Subcommand)]
pub(crate) enum DiscoveryCommand {
    /// Make a discovery URL for a new cluster, and print it.
    ///
    /// Boards that are started with it find each other. The part after the # is a secret of 128 bits, by which they trust each
    /// other: it is made on this machine and never sent, neither now nor by the boards. etcd members (up to 3.6) accept the URL,
    /// too.
    New(new::DiscoveryNewArgs),
    /// Run a discovery service for all clients, and nothing else.
    Serve(DiscoveryServeArgs),
}

/// The flags of `solder serve` that apply here, with the same names and variables.
#[derive(Args)]
pub(crate) struct DiscoveryServeArgs {
    /// Addresses on which it is served [default: http://[::]:2379].
    #[arg(long, value_name = "URLS")]
    listen_client_urls: Option<String>,
    /// Start of the URLs that are printed for clients that send no Host header [default: --listen-client-urls].
    #[arg(long, value_name = "URLS")]
    advertise_client_urls: Option<String>,
    /// More addresses for /metrics and /health alone.
    #[arg(long, value_name = "URLS")]
    listen_metrics_urls: Option<String>,
    /// Data directory [default: systemd's StateDirectory, else solder-discovery].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Settings in TOML, as those of `solder serve`.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// Profile of the board, as for `solder serve`.
    #[arg(long)]
    board: Option<String>,
    /// debug, info, warn, error, panic or fatal [default: info].
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// 'console': readable lines; 'json': a JSON object on each line [default: console].
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
}

pub(crate) fn run(command: DiscoveryCommand, globals: GlobalArgs) -> CliResult {
    match command {
        DiscoveryCommand::New(args) => {
            let session = Session::new(globals, true, false)?;
            async_io::block_on(session.run_diagnosed(new::run(&args, &session)))
        }
        DiscoveryCommand::Serve(args) => serve(args).map_err(CliError::daemon),
    }
}

fn serve(args: DiscoveryServeArgs) -> Result<(), String> {
    let flags = config::Flags::for_discovery([
        ("listen-client-urls", args.listen_client_urls),
        ("advertise-client-urls", args.advertise_client_urls),
        ("listen-metrics-urls", args.listen_metrics_urls),
        ("data-dir", args.data_dir),
        ("config-file", args.config_file),
        ("board", args.board),
        ("log-level", args.log_level),
        ("log-format", args.log_format),
    ]);
    let settings = config::load(&flags)?;
    run::serve(&settings)
}
