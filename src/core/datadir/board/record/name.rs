//! The board's name, which outlasts its `member.toml`.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::NAME;
use crate::board::data_dir::read_identity;
use crate::board::options::{DEFAULT_NAME, NamingOptions};

#[derive(Serialize, Deserialize)]
pub struct BoardName {
    pub name: String,
    /// The host name after which the board was named. `None`: the operator chose its name.
    host_name: Option<String>,
}

impl BoardName {
    /// A name that does not follow the host name.
    pub fn chosen(name: String) -> BoardName {
        BoardName { name, host_name: None }
    }

    /// Returns the name of the directory's member, or else of its previous member.
    pub fn read(data_dir: &Path) -> Option<BoardName> {
        if let Ok(identity) = read_identity(data_dir) {
            return Some(BoardName { name: identity.name, host_name: identity.host_name });
        }
        BoardName::read_previous(data_dir)
    }

    /// Returns the name that `save` has written.
    pub fn read_previous(data_dir: &Path) -> Option<BoardName> {
        NAME.file(data_dir).load_toml().ok()?
    }

    /// Saves the name for the directory's next member.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        Ok(NAME.file(data_dir).store_toml(self)?)
    }

    /// Tells whether a new member takes this name. It does if a restart would have kept the name,
    /// unless that is only a placeholder.
    pub fn applies(&self, naming: &NamingOptions) -> bool {
        let is_placeholder = [DEFAULT_NAME, "localhost"].contains(&self.name.as_str());
        let has_new_host = self.host_name.is_some() && self.host_name != naming.host_name;
        naming.is_default_name && !is_placeholder && (naming.has_devices || !has_new_host)
    }
}
