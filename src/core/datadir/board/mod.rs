//! Facts about this board and its configuration: options, data directory, hardware id and
//! addresses.

pub(crate) mod addresses;
pub mod boot_marker;
pub(crate) mod checksum_line;
pub(crate) mod client_writes;
pub(crate) mod cluster_address;
pub(crate) mod data_dir;
pub(crate) mod device_keys;
pub(crate) mod former_cluster;
pub(crate) mod hardware;
pub(crate) mod host;
pub(crate) mod identity;
pub(crate) mod ids;
pub(crate) mod open_error;
pub(crate) mod options;
pub mod record;
mod start_markers;
pub mod storage_failure;
pub mod store_crashes;
pub mod swap;

pub use self::addresses::{
    addresses, default_route_addresses, distinct, is_advertisable, is_local_url,
    mdns_source_addresses, networks, primary_address, primary_ipv4, source_address_for,
    urls_for_name,
};
pub use self::client_writes::{ClientWrites, WriteCollector};
pub use self::cluster_address::{address_towards, service_address, url_addresses};
pub use self::data_dir::{
    DataDir, MEMBER, auto_tls_dir, check_not_foreign, cluster, data_dir_of, data_format,
    durable_dirs, has_data, incarnation, inspect_identity, is_in_use, lock_data_dir, member_id,
    member_name, tls_dir,
};
pub use self::device_keys::DeviceKeys;
pub use self::former_cluster::{FormerCluster, has_former_peer};
pub use self::hardware::Hardware;
pub use self::host::{BoardHost, has_recorded_damage, read_access_rules};
pub use self::identity::{DATA_FORMAT, Identity, IdentityDamage};
pub use self::ids::derive_id;
pub use self::open_error::{
    OpenError, UnusableStore, lost_wal_advice, new_card_advice, salvage_advice,
};
pub use self::options::{
    AutopilotOptions, Bootstrap, DEFAULT_PEER_URL, Formation, HttpsOptions, InitialCluster,
    MembershipOptions, NamingOptions, Options, PeerNetwork, RecoveryOptions,
};
