//! The defaults that differ between a cluster member and a standalone discovery service.

/// What this process runs as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ServerRole {
    /// A member of a cluster, or a single store.
    #[default]
    Member,
    /// A standalone discovery service. It serves other boards, has no peers, and needs no history.
    Discovery,
}

impl ServerRole {
    /// The default for this role, if it differs from the table's.
    pub(super) fn default_value(self, key: &str) -> Option<&'static str> {
        match (self, key) {
            (ServerRole::Discovery, "listen-client-urls") => Some("http://[::]:2379"),
            (ServerRole::Discovery, "listen-peer-urls") => Some(""),
            (ServerRole::Discovery, "auto-compaction-retention") => Some("1h"),
            (ServerRole::Discovery, "discovery-public") => Some("true"),
            _ => None,
        }
    }

    pub(super) fn default_data_dir(self, name: &str) -> String {
        match self {
            ServerRole::Member => format!("{name}.solder"),
            ServerRole::Discovery => "solder-discovery".to_owned(),
        }
    }
}
