//! The options of a member, resolved by its caller.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{addresses::as_host, hardware::Hardware};

use crate::{
    lease, store,
    types::{AutopilotChange, Bugs, Bytes, ClusterId, NodeId, limits},
    wal,
};

use crate::peer::PeerUrl;

/// As in etcd; two election timeouts are added.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// etcd's defaults.
pub(in crate::member) const DEFAULT_NAME: &str = "default";
pub(in crate::member) const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// Start from [`Options::new`]. `Default` only provides the empty fields for it.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub data_dir: PathBuf,
    pub name: String,
    /// The name is a default.
    pub is_default_name: bool,
    /// The host's name, if the board takes its name from it.
    pub host_name: Option<String>,
    /// The member whose place this board takes once it has joined by a URL: see `joining::replacement`.
    pub replaces: Option<String>,
    /// The board has devices. Their keys have the board's name in them, so it does not follow a new host name.
    pub has_devices: bool,
    /// Part of the ids of a new cluster, so that two clusters of boards with equal URLs have different ids.
    pub cluster_token: String,
    pub peer_urls: Vec<String>,
    /// How a member starts in an empty directory.
    pub start: Start,
    /// Makes a cluster of this member alone from its data.
    pub force_new_cluster: bool,
    /// `force_new_cluster` comes from the config file or the environment, so it will be there at the next start too.
    pub is_force_persistent: bool,
    pub client_urls: Vec<String>,
    /// Where and as what this board serves clients by https.
    pub https: Https,
    /// The most learners at one time.
    pub learners_max: usize,
    /// The settings of a cluster that this board founds alone. `None`: the operators choose the voters.
    pub autopilot: Option<AutopilotChange>,
    /// Members are added and removed only if the remaining ones can be reached.
    pub strict_reconfig: bool,
    /// Also the length of a tick.
    pub heartbeat: Duration,
    pub election: Duration,
    /// How long a request waits for its answer. As in etcd: five seconds and two election timeouts.
    pub request_timeout: Duration,
    /// For pages in use and pending changes together. Above it puts are refused, and the alarm is raised.
    pub quota_bytes: u64,
    pub auto_compaction: Option<AutoCompaction>,
    /// Pending changes go into the database after this time at the latest, so that the log can reuse its files.
    pub flush_interval: Duration,
    pub wal_segment_bytes: u32,
    pub store: store::Options,
    pub lmdb: store::LmdbOptions,
    /// The most proposals and linearizable reads under way, about 500 bytes each. Above it requests get "too many requests".
    pub requests_max: usize,
    /// The most slices that the store is asked for at one time, each of at most 64 KiB until it is taken. Above it requests get
    /// "too many requests".
    pub queries_max: usize,
    /// For proposals that are not committed yet. Above it requests get "too many requests".
    pub uncommitted_bytes_max: u64,
    /// For entries in memory that are committed and not applied yet.
    pub unapplied_bytes_max: u64,
    /// For entries that are kept for peers that are a little behind.
    pub tail_bytes_max: u64,
    /// Slower requests are logged, with what they waited for.
    pub slow_request: Duration,
    /// The election timeout determines the shortest TTL.
    pub lease: lease::Options,
    pub bugs: Bugs,
    /// How other boards reach this one once they are invited. `None`: the operator has set its URLs and certificates.
    pub reach: Option<Reach>,
    /// It starts with keys of its own: it has joined by a URL, or has admitted others.
    pub goes_by_keys: bool,
    /// The settings with which a cluster begins that boards join by a URL.
    pub joining: Autopilot,
    /// How long other boards can still join by the token of a discovery URL, once the cluster is founded.
    pub founding_ttl_s: i64,
    pub hardware: Hardware,
    /// Called when this board has made keys in this folder, so that other code can add its files.
    pub has_made_keys: Option<fn(&Path, &Hardware)>,
}

/// See `Options::https`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Https {
    pub port: u16,
    /// SHA-256 of the CA certificate, if an administrator provides the certificates.
    pub pin: Option<[u8; 32]>,
    pub policy: crate::tls::Policy,
}

/// Names and their peer URLs.
pub type Members = BTreeMap<String, Vec<String>>;

/// How a member without data starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// A cluster of this member alone.
    #[default]
    Alone,
    /// A new cluster of these members, this one included. All of them start with the same list.
    Together(Members),
    /// A member that the cluster has added already.
    Join { cluster: ClusterId, member: NodeId },
    /// A cluster of this member, which accepts no writes until the others have joined.
    Formed(Formation),
}

/// How boards found a cluster together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Formation {
    /// The token of the discovery URL by which they have found each other.
    pub token: String,
    /// The number of boards.
    pub size: u32,
    /// Of the founder: the hash of its public key, and its hardware mark.
    pub key: Bytes,
    pub board: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keep the history of this time.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(i64),
}

impl Options {
    /// The defaults: etcd's, where etcd has one.
    pub fn new(data_dir: impl Into<PathBuf>) -> Options {
        let election = Duration::from_millis(1000);
        Options {
            data_dir: data_dir.into(),
            name: DEFAULT_NAME.into(),
            cluster_token: "etcd-cluster".into(),
            peer_urls: vec![DEFAULT_PEER_URL.into()],
            client_urls: vec!["http://localhost:2379".into()],
            https: Https { port: 2379, pin: None, policy: Default::default() },
            learners_max: 1,
            strict_reconfig: true,
            heartbeat: Duration::from_millis(100),
            election,
            request_timeout: REQUEST_TIMEOUT + 2 * election,
            quota_bytes: 2 << 30,
            flush_interval: Duration::from_secs(300),
            wal_segment_bytes: wal::Options::SEGMENT_BYTES,
            requests_max: 4096,
            queries_max: 1024,
            uncommitted_bytes_max: 8 << 20,
            unapplied_bytes_max: 8 << 20,
            tail_bytes_max: 1 << 20,
            slow_request: Duration::from_millis(100),
            founding_ttl_s: limits::DISCOVERY_TTL_S,
            hardware: Hardware::here(),
            ..Options::default()
        }
    }

    /// Heartbeat interval and election timeout.
    pub(in crate::member) fn timeouts_ms(&self) -> (u32, u32) {
        let ms = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX).max(1);
        (ms(self.heartbeat), ms(self.election))
    }

    /// Sets both, and the request timeout that follows from them.
    pub(in crate::member) fn set_timeouts(&mut self, heartbeat: Duration, election: Duration) {
        (self.heartbeat, self.election) = (heartbeat, election);
        self.request_timeout = REQUEST_TIMEOUT + 2 * election;
    }

    pub(in crate::member) fn ticks(&self, time: Duration) -> u32 {
        let ticks = time.as_nanos().div_ceil(self.heartbeat.as_nanos().max(1));
        u32::try_from(ticks).unwrap_or(u32::MAX).max(1)
    }
}

/// How other boards reach this one, once there are others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    /// The URLs on which this board listens for peers.
    pub listen: Vec<PeerUrl>,
    /// The URLs to publish. Empty: found out from the board's addresses, and published again when they change.
    pub fixed_urls: Vec<String>,
    /// The URLs on which it listens until then: a board that is alone need not be visible on its network.
    pub until_then: Vec<PeerUrl>,
    /// Addresses at which members may be found if their known URLs do not work.
    pub hints: Vec<PeerUrl>,
    /// This board answers mDNS queries for members.
    pub is_announced: bool,
}

impl Reach {
    /// The URLs to publish for a board that others see at this address.
    pub fn urls(&self, address: IpAddr) -> Vec<String> {
        if !self.fixed_urls.is_empty() {
            return self.fixed_urls.clone();
        }
        let url = |listen: &PeerUrl| match listen.host.parse::<IpAddr>() {
            Ok(host) if !host.is_unspecified() => listen.to_string(),
            _ => format!("https://{}:{}", as_host(address), listen.port),
        };
        self.listen.iter().map(url).collect()
    }

    /// The URLs do not depend on the board's current address: they were given, or it listens on one address only.
    pub fn is_settled(&self) -> bool {
        let is_one = |url: &PeerUrl| url.host.parse::<IpAddr>().is_ok_and(|host| !host.is_unspecified());
        !self.fixed_urls.is_empty() || self.listen.iter().all(is_one)
    }

    pub fn port(&self) -> u16 {
        self.listen.first().map_or(0, |url| url.port)
    }
}

/// The settings with which a cluster begins that boards join by a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Autopilot {
    pub voters_max: u32,
    pub replace_after_s: u32,
    pub learners_max: u32,
}

impl Default for Autopilot {
    fn default() -> Autopilot {
        Autopilot { voters_max: 5, replace_after_s: 600, learners_max: limits::LEARNERS_WITH_AUTOPILOT }
    }
}

impl Autopilot {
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
