//! The command line under the name `etcd`, which lets etcd's service units and scripts run Solder.

use std::env::consts::{ARCH, OS};
use std::ffi::{OsStr, OsString};

use solder_api::SERVER_VERSION;
use solder_config::Dialect;

use crate::{CliError, CliResult};

/// etcd has no command `serve`, so `etcd serve` is meant for Solder. It is the same as
/// `solder serve`, with Solder's defaults for the data directory and for the admitted clients.
pub(crate) fn dialect(name: &OsStr, args: &[OsString]) -> Dialect {
    let has_serve = args.get(1).is_some_and(|word| word == "serve");
    if name == "etcd" && !has_serve { Dialect::Etcd } else { Dialect::Solder }
}

/// Fails for the commands of etcd that Solder does not have.
pub(crate) fn reject_proxy_commands(args: &[OsString]) -> CliResult {
    match args.get(1).and_then(|word| word.to_str()) {
        Some(command @ ("gateway" | "grpc-proxy")) => Err(CliError::usage(format!(
            "this program is Solder, which has no `etcd {command}`. Run that command with etcd's \
             own binary, or connect the clients directly to the members"
        ))),
        _ => Ok(()),
    }
}

/// Inserts `serve` unless there is a command. `args` begins with the program's name.
pub(crate) fn imply_serve(args: &mut Vec<OsString>) {
    if args.get(1).is_none_or(|word| word.as_encoded_bytes().starts_with(b"-")) {
        args.insert(1, "serve".into());
    }
}

pub(crate) fn asks_for_version(args: &[OsString]) -> bool {
    let spellings = ["--version", "-version", "--version=true", "-V"];
    args.iter().any(|word| spellings.iter().any(|spelling| word == spelling))
}

/// Installers read the first line, which has the version of etcd that Solder behaves like.
pub(crate) fn print_version(commit: Option<&str>) {
    outln!("etcd Version: {SERVER_VERSION}");
    outln!("Git SHA: {}", commit.unwrap_or("Not provided"));
    outln!("Solder {} ({OS}/{ARCH})", env!("CARGO_PKG_VERSION"));
}
