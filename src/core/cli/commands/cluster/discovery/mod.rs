//! `solder discovery`: creates a discovery URL for a new cluster (`new`), or runs a standalone
//! discovery service (`serve`).

mod new;

use clap::{Args, Subcommand};

use crate::{CliError, CliResult, GlobalArgs, Session, sections};

#[derive(Subcommand)]
pub(crate) enum DiscoveryCommand {
    /// Create a discovery URL for a new cluster
    ///
    /// Boards that start with this URL find each other. The part after the # is a 128-bit secret
    /// that the boards use to authenticate each other. The secret is made on this machine and never
    /// sent over the network, either by this command or by the boards. Members that run etcd 3.6 or
    /// older also accept the URL.
    ///
    /// You can list several hosts in the URL, as in
    /// `http://10.0.0.1:2379,10.0.0.2/TOKEN`. Each host is a discovery service or a board of the
    /// cluster.
    ///
    /// If a machine registers without the secret, two groups of boards could each create a cluster.
    /// The first board then waits until more than half of the boards, and at least two, have
    /// registered with its own secret.
    New(new::DiscoveryNewArgs),
    /// Run a standalone discovery service
    ///
    /// The service creates discovery URLs for any client. It does not serve the key-value API.
    Serve(DiscoveryServeArgs),
}

/// The flags of `solder serve` that apply here, with the same names and variables.
#[derive(Args)]
pub(crate) struct DiscoveryServeArgs {
    /// URLs to listen on for clients [default: http://[::]:2379].
    #[arg(long, value_name = "URLS")]
    listen_client_urls: Option<String>,
    /// Base of the discovery URLs returned to clients that send no Host header [default:
    /// --listen-client-urls].
    #[arg(long, value_name = "URLS")]
    advertise_client_urls: Option<String>,
    /// Additional URLs that serve only /metrics and /health.
    #[arg(long, value_name = "URLS")]
    listen_metrics_urls: Option<String>,
    /// Data directory [default: systemd's StateDirectory, or else solder-discovery].
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Read settings from this TOML config file, as `solder serve` does.
    #[arg(long, value_name = "FILE")]
    config_file: Option<String>,
    /// The board profile to use, as in `solder serve`.
    #[arg(long)]
    board: Option<String>,
    /// Log level: debug, info, warn, error, panic or fatal [default: info].
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format: 'console' for readable lines, or 'json' for one JSON object per line [default:
    /// console].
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

fn serve(args: DiscoveryServeArgs) -> CliResult {
    let flags = solder_config::Flags::for_discovery([
        ("listen-client-urls", args.listen_client_urls),
        ("advertise-client-urls", args.advertise_client_urls),
        ("listen-metrics-urls", args.listen_metrics_urls),
        ("data-dir", args.data_dir),
        ("config-file", args.config_file),
        ("board", args.board),
        ("log-level", args.log_level),
        ("log-format", args.log_format),
    ]);
    let settings = solder_config::load(&flags, sections())?;
    Ok(solder_daemon::serve_discovery(settings, crate::Program::running().components)?)
}
