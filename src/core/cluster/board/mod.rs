//! Facts about this board and its configuration: options, data directory, hardware id and
//! addresses.

pub(crate) mod addresses;
pub(crate) mod boot_marker;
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
mod migrate;
pub(crate) mod open_error;
pub(crate) mod options;
pub mod record;
mod start_markers;
pub mod storage_failure;
pub mod store_crashes;
pub mod swap;

pub use self::addresses::{
    addresses, distinct, is_advertisable, is_local_url, mdns_source_addresses, networks,
    primary_address, source_address_for, urls_for_name,
};
pub use self::cluster_address::service_address;
pub use self::data_dir::{
    DataDir, auto_tls_dir, check_not_foreign, cluster, data_dir_of, data_format, durable_dirs,
    has_data, incarnation, is_in_use, lock_data_dir, member_id, member_name, tls_dir,
};
pub use self::device_keys::DeviceKeys;
pub use self::former_cluster::has_former_peer;
pub use self::hardware::Hardware;
pub use self::host::has_recorded_damage;
pub use self::identity::{DATA_FORMAT, IdentityDamage};
pub use self::open_error::{OpenError, UnusableStore};
pub use self::options::{
    AutoCompaction, AutopilotOptions, Bootstrap, Formation, HttpsOptions, InitialCluster,
    LimitOptions, MembershipOptions, NamingOptions, Options, PeerNetwork, QuotaRecovery,
    REQUEST_TIMEOUT, RecoveryOptions, StorageOptions, TimingOptions,
};
pub use self::storage_failure::{FailureKind, StorageFailure};
