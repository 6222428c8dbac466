//! Passes an invite URL from `solder join` to the next start of a plain process, which need not
//! have a config file.

use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_cli_base::{CliError, CliResult};
use solder_config::{Sections, Settings, Sources};
use solder_datadir::board;
use solder_datadir::board::record::PENDING_JOIN;

use crate::data_dir;
use crate::server::Server;

#[derive(Serialize, Deserialize)]
pub struct PendingJoin {
    pub url: String,
    /// The member that this board replaces.
    pub replaces: Option<String>,
}

impl PendingJoin {
    /// Returns the join for a server that starts with `settings`. A board that has joined uses the
    /// URL only if it has no other, and forgets it once nothing is left to do.
    pub fn take(settings: &Settings) -> Option<PendingJoin> {
        let dir = &settings.data_dir;
        let pending: PendingJoin = PENDING_JOIN.file(dir).load_if_intact()?;
        if !board::has_data(dir) {
            return Some(pending);
        }

        if pending.replaces.is_none() || pending.replaces == board::member_name(dir) {
            // A file that remains is as harmless as a URL in a config file.
            let _ = PENDING_JOIN.file(dir).remove();
        }
        settings.cluster.discovery.is_none().then_some(pending)
    }

    /// Fails if the server could not start with this URL.
    pub fn check(&self, server: &Server, sections: Sections) -> CliResult {
        let mut sources = server.sources(sections)?;
        self.apply(&mut sources);
        sources.settings(sections)?;
        Ok(())
    }

    pub fn apply(&self, sources: &mut Sources) {
        sources.set_flag("discovery", &self.url);
        sources.set_flag("replace", self.replaces.as_deref().unwrap_or_default());
    }

    pub(super) fn save(&self, dir: &Path) -> CliResult {
        data_dir::as_owner(dir, || PENDING_JOIN.file(dir).store(self).map_err(CliError::other))
    }
}
