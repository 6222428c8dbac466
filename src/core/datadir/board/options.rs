//! The options of a member, grouped by topic. The caller resolves flags, the environment and the
//! config file into these values.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use solder_base::tls::ClientPolicy;
use solder_base::types::{AutopilotChange, Bugs, Bytes, ClusterId, NodeId, limits};
use solder_engine::options::{
    self as engine, LimitOptions, ReplicationOptions, StorageOptions, TimingOptions,
};
use solder_engine::remedy::Setup;
use solder_peer::PeerUrl;
use solder_wal as wal;

use super::device_keys::DeviceKeys;
use super::hardware::Hardware;
use super::identity::Identity;

/// etcd's defaults.
pub(crate) const DEFAULT_NAME: &str = "default";
pub const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The options of a member. Start from [`Options::new`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub data_dir: PathBuf,
    pub name: String,
    /// Part of the ids of a new cluster, so that two clusters of boards with equal URLs have
    /// different ids.
    pub cluster_token: String,
    pub peer_urls: Vec<String>,
    /// How a member starts in an empty directory.
    pub start: Bootstrap,
    pub client_urls: Vec<String>,
    /// The settings for serving clients over HTTPS.
    pub https: HttpsOptions,
    pub hardware: Hardware,
    /// Deliberate bugs, with which tests prove that they detect a fault.
    pub bugs: Bugs,
    pub naming: NamingOptions,
    pub recovery: RecoveryOptions,
    pub membership: MembershipOptions,
    pub timing: TimingOptions,
    pub storage: StorageOptions,
    pub limits: LimitOptions,
}

/// Where the board's name comes from, and whether it may change.
#[derive(Clone, Debug, Default)]
pub struct NamingOptions {
    /// The name is a default, not chosen by the operator.
    pub is_default_name: bool,
    /// The host's name, if the board takes its name from it.
    pub host_name: Option<String>,
    /// The board has devices. Their keys contain the board's name, so the name does not change with
    /// the host name.
    pub has_devices: bool,
}

/// How to continue after damage, or after quorum is permanently lost.
#[derive(Clone, Debug)]
pub struct RecoveryOptions {
    /// Turns this member's data into a new single-member cluster.
    pub force_new_cluster: bool,
    /// `force_new_cluster` comes from the config file or the environment, so it will be there at
    /// the next start too.
    pub is_force_persistent: bool,
    /// Finds the pending device commands, which the new cluster must not execute.
    pub device_keys: Option<&'static dyn DeviceKeys>,
    /// Damaged files are replaced without an operator.
    pub auto_repair: bool,
    /// Whether the server is the systemd service, which decides the commands in its advice.
    pub is_service: bool,
    /// Set by `offline::check_identity`, so that the running member reports that repair.
    pub was_identity_repaired: bool,
}

impl Default for RecoveryOptions {
    fn default() -> RecoveryOptions {
        RecoveryOptions {
            force_new_cluster: false,
            is_force_persistent: false,
            device_keys: None,
            auto_repair: true,
            is_service: true,
            was_identity_repaired: false,
        }
    }
}

/// How members are added and removed.
#[derive(Clone, Debug)]
pub struct MembershipOptions {
    /// The maximum number of learners.
    pub learners_max: usize,
    /// The settings of *autopilot*, with which the leader chooses the voters, for a cluster that
    /// this board founds alone. `None` means that operators choose the voters.
    pub autopilot: Option<AutopilotChange>,
    /// Members are added and removed only if the remaining ones can be reached.
    pub strict_reconfig: bool,
    /// The name of a dead member. Once this board has joined by URL, it removes that member and
    /// takes its name.
    pub replaces: Option<String>,
    /// How other boards reach this one once they are invited. `None` if the operator has set its
    /// URLs and certificates.
    pub peer_network: Option<PeerNetwork>,
    /// The board starts with the TLS keys that it has generated, because it has joined by URL or
    /// has admitted other boards.
    pub uses_board_keys: bool,
    /// The initial autopilot settings for a cluster that boards join by URL.
    pub join_autopilot: AutopilotOptions,
    /// Called after this board has created keys in the given directory, so that other code can add
    /// its files.
    pub on_keys_created: Option<fn(&Path, &Hardware)>,
}

impl Default for MembershipOptions {
    fn default() -> Self {
        Self {
            learners_max: 1,
            autopilot: None,
            strict_reconfig: true,
            replaces: None,
            peer_network: None,
            uses_board_keys: false,
            join_autopilot: AutopilotOptions::default(),
            on_keys_created: None,
        }
    }
}

/// The settings for serving clients over HTTPS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpsOptions {
    /// The addresses of `--listen-client-urls`.
    pub listen: Vec<SocketAddr>,
    /// The port on this board's other addresses.
    pub port: u16,
    pub policy: ClientPolicy,
}

impl HttpsOptions {
    /// The listener of `--listen-client-urls` that accepts connections to this address.
    pub fn listener_for(&self, ip: IpAddr) -> Option<&SocketAddr> {
        self.listen.iter().find(|address| address.ip().is_unspecified() || address.ip() == ip)
    }

    /// Where clients reach HTTPS on one of this board's addresses.
    pub fn address_on(&self, ip: IpAddr) -> SocketAddr {
        let port = self.listener_for(ip).map_or(self.port, SocketAddr::port);
        SocketAddr::new(ip, port)
    }
}

/// Names and their peer URLs.
pub type InitialCluster = BTreeMap<String, Vec<String>>;

/// How a member without data starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Bootstrap {
    /// A cluster of this member alone.
    #[default]
    Alone,
    /// A new cluster of these members, this one included. All of them start with the same list.
    Static(InitialCluster),
    /// A member that the cluster has added already.
    Join { cluster: ClusterId, member: NodeId },
    /// A cluster of this member, which accepts no writes until the others have joined.
    Discovery(Formation),
}

impl Bootstrap {
    /// Founds a cluster of these members, which include this board.
    pub fn from_members(members: &InitialCluster) -> Bootstrap {
        if members.len() > 1 { Bootstrap::Static(members.clone()) } else { Bootstrap::Alone }
    }
}

/// How boards found a cluster together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formation {
    /// The token of the discovery URL by which they have found each other.
    pub token: String,
    /// The number of boards.
    pub size: u32,
    /// How long boards can still join with the token after the cluster has formed. 0 means forever.
    pub ttl_s: i64,
    /// The hash of the founder's public key.
    pub key: Bytes,
    /// The founder's hashed hardware id (`Hardware::fingerprint`).
    pub hardware_id: Bytes,
}

impl Options {
    pub fn setup(&self) -> Setup<'_> {
        Setup::of(self.recovery.is_service, &self.data_dir)
    }

    /// The defaults: etcd's, where etcd has one.
    pub fn new(data_dir: impl Into<PathBuf>) -> Options {
        Options {
            data_dir: data_dir.into(),
            name: DEFAULT_NAME.into(),
            cluster_token: "etcd-cluster".into(),
            peer_urls: vec![DEFAULT_PEER_URL.into()],
            client_urls: vec!["http://localhost:2379".into()],
            https: HttpsOptions { port: 2379, ..HttpsOptions::default() },
            hardware: Hardware::detect(),
            ..Options::default()
        }
    }

    pub fn for_engine(&self, identity: &Identity) -> engine::Options {
        let founding_size = match &self.start {
            Bootstrap::Discovery(formation) => Some(formation.size),
            _ => None,
        };

        engine::Options {
            ids: identity.ids(),
            peer_urls: self.peer_urls.clone(),
            client_urls: self.client_urls.clone(),
            founding: engine::FoundingOptions {
                autopilot: self.membership.autopilot,
                size: founding_size,
                founded_s: identity.founded_s,
            },
            advice: engine::AdviceOptions {
                data_dir: self.data_dir.clone(),
                is_service: self.recovery.is_service,
                uses_board_keys: self.membership.uses_board_keys,
            },
            auto_repair: self.recovery.auto_repair,
            timing: self.timing,
            storage: self.storage.clone(),
            limits: self.limits.clone(),
            replication: ReplicationOptions::default(),
            bugs: self.bugs,
        }
    }

    pub(crate) fn wal(&self, cluster: ClusterId, member: NodeId) -> wal::Options {
        wal::Options {
            segment_bytes: self.storage.wal_segment_bytes,
            cluster,
            member,
            bugs: self.bugs,
        }
    }
}

/// The network settings for peer connections, for a board that has invited others or joined by URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerNetwork {
    /// The URLs on which this board listens for peers.
    pub listen: Vec<PeerUrl>,
    /// The URLs to publish. If empty, they are derived from the board's addresses and republished
    /// when those change.
    pub fixed_urls: Vec<String>,
    /// The URLs to listen on while the board is alone. Until it invites others, it need not be
    /// visible on the network.
    pub standalone_listen: Vec<PeerUrl>,
    /// Addresses at which members may be found if their known URLs do not work.
    pub hints: Vec<PeerUrl>,
    /// This board answers mDNS queries for members.
    pub is_announced: bool,
}

impl PeerNetwork {
    /// The URLs to publish for a board that others see at this address.
    pub fn urls(&self, address: IpAddr) -> Vec<String> {
        if !self.fixed_urls.is_empty() {
            return self.fixed_urls.clone();
        }

        let mut urls = Vec::new();
        for listen in &self.listen {
            if has_specific_address(listen) {
                urls.push(listen.to_string());
            } else {
                urls.push(format!("https://{}", SocketAddr::new(address, listen.port)));
            }
        }
        urls
    }

    /// Returns whether the URLs are independent of the board's current address. That is the case if
    /// they are configured, or if the board listens only on specific addresses.
    pub fn has_fixed_urls(&self) -> bool {
        !self.fixed_urls.is_empty() || self.listen.iter().all(has_specific_address)
    }

    /// The first port on which this board listens for peers, or 0 if there is none.
    pub fn port(&self) -> u16 {
        self.listen.first().map_or(0, |url| url.port)
    }
}

/// Returns whether the host is an IP address other than the wildcards `0.0.0.0` and `::`.
fn has_specific_address(url: &PeerUrl) -> bool {
    url.host.parse::<IpAddr>().is_ok_and(|host| !host.is_unspecified())
}

/// The initial autopilot settings for a cluster that boards join by URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutopilotOptions {
    pub voters_max: u32,
    pub replace_after_s: u32,
    pub learners_max: u32,
}

impl Default for AutopilotOptions {
    fn default() -> Self {
        Self { voters_max: 5, replace_after_s: 600, learners_max: limits::LEARNERS_WITH_AUTOPILOT }
    }
}

impl AutopilotOptions {
    /// The change that applies these settings to a cluster.
    #[must_use]
    pub fn change(self) -> AutopilotChange {
        AutopilotChange {
            voters_max: Some(self.voters_max),
            replace_after_s: Some(self.replace_after_s),
            learners_max: Some(self.learners_max),
            forming: None,
        }
    }
}
