//! Remembers how a board has found its cluster, so that it behaves the same once the URL is no
//! longer in its settings.

use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_datadir::board::record::{FileError, JOINED};
use solder_peer::PeerUrl;

use super::url::JoinUrl;

/// The parts of a join URL that still matter to a member. They include no secret.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinedUrl {
    pub uses_mdns: bool,
    hosts: Vec<String>,
}

impl JoinedUrl {
    pub fn read(data_dir: &Path) -> JoinedUrl {
        JOINED.file(data_dir).load_if_intact().unwrap_or_default()
    }

    pub fn save(url: &JoinUrl, data_dir: &Path) -> Result<(), FileError> {
        let hosts = url.member_hosts().iter().map(ToString::to_string).collect();
        let joined = JoinedUrl { uses_mdns: url.uses_mdns(), hosts };
        if joined == JoinedUrl::read(data_dir) {
            return Ok(());
        }
        JOINED.file(data_dir).store(&joined)
    }

    /// See `JoinUrl::member_hosts`.
    pub fn member_hosts(&self) -> impl Iterator<Item = PeerUrl> {
        self.hosts.iter().filter_map(|host| PeerUrl::parse(host).ok())
    }
}
