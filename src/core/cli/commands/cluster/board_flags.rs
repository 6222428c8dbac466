//! The flags that select a server for `backup`, `join`, `recover` and `restore`.

use std::path::PathBuf;

use clap::Args;
use solder_backup::server::{Server, ServerFlags};

use crate::{CliResult, sections};

#[derive(Args)]
pub(crate) struct BoardFlags {
    /// The data directory of a server without the systemd service. Its other flags are read from
    /// there.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// That server's config file [default: the file that it last used, or the place in a backup].
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// That server's name [default: the name that it last had, or the name in a full backup].
    #[arg(long)]
    name: Option<String>,
    /// That server's static member list [default: the list that it last used].
    #[arg(long, value_name = "NAME=URL,...")]
    initial_cluster: Option<String>,
}

impl BoardFlags {
    pub(crate) fn flags(&self) -> ServerFlags {
        ServerFlags {
            data_dir: self.data_dir.clone(),
            config_file: self.config_file.clone(),
            name: self.name.clone(),
            initial_cluster: self.initial_cluster.clone(),
        }
    }

    pub(crate) fn find_server(&self) -> CliResult<Server> {
        Server::find_to_replace(&self.flags(), sections())
    }
}

/// Reminds the operator to start a plain process.
pub(crate) fn print_start_advice(server: &Server) {
    if let Some(advice) = server.start_advice(sections()) {
        errln!("{advice}");
    }
}
