//! `--if-needed`, for the commands that Solder shares with etcdctl. Solder's own setup commands
//! always behave this way.

use clap::{Args, Subcommand};

/// A group of commands, with the flag.
#[derive(Args)]
pub(crate) struct IfNeeded<C: Subcommand> {
    #[command(subcommand)]
    pub(crate) command: C,
    /// Succeed without a change if the change has already been made.
    #[arg(long, global = true)]
    pub(crate) if_needed: bool,
}
