//! The defaults that differ between a cluster member and a standalone discovery service.

/// What this process runs as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// A member of a cluster, or a single store.
    #[default]
    Member,
    /// A standalone discovery service. It serves other boards, has no peers, and needs no history.
    Discovery,
}

impl Role {
    /// The default for this role, if it differs from the table's.
    pub(super) fn default(self, key: &str) -> Option<&'static str> {
        match (self, key) {
            (Role::Discovery, "listen-client-urls") => Some("http://[::]:2379"),
            (Role::Discovery, "listen-peer-urls") => Some(""),
            (Role::Discovery, "auto-compaction-retention") => Some("1h"),
            (Role::Discovery, "discovery-public") => Some("true"),
            _ => None,
        }
    }

    pub(super) fn data_dir(self, name: &str) -> String {
        match self {
            Role::Member => format!("{name}.solder"),
            Role::Discovery => "solder-discovery".to_owned(),
        }
    }
}
