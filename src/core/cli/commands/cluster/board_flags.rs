//! The flags that select a server for `backup`, `join`, `recover` and `restore`.

use std::path::PathBuf;

use clap::Args;
use solder_backup::server::{Server, ServerFlags};

use crate::{CliResult, sections};

const HEADING: &str = "Without the systemd service";

#[derive(Args)]
pub(crate) struct BoardFlags {
    /// The server's data directory, in which it remembers its other flags [default: as in 'solder
    /// serve'].
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    pub(crate) data_dir: Option<PathBuf>,
    /// The server's config file [default: the file that it last used, or the place in a backup].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    config_file: Option<PathBuf>,
    /// The board's name [default: the name that it last had, or the name in a full backup].
    #[arg(long, help_heading = HEADING)]
    name: Option<String>,
}

impl BoardFlags {
    pub(crate) fn flags(&self) -> ServerFlags {
        let BoardFlags { data_dir, config_file, name } = self;
        ServerFlags {
            data_dir: data_dir.clone(),
            config_file: config_file.clone(),
            name: name.clone(),
        }
    }

    pub(crate) fn find_server(&self) -> CliResult<Server> {
        Server::find(&self.flags(), None, sections())
    }
}

/// Reminds the operator to start a plain process.
pub(crate) fn print_start_advice(server: &Server) {
    if let Some(advice) = server.start_advice(sections()) {
        errln!("{advice}");
    }
}
