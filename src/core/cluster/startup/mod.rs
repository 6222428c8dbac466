//! Starts a member from its data directory. Also contains the offline operations: restore,
//! salvage, defragment, and force-new-cluster.

mod board_name;
mod bootstrap;
mod cluster_identity;
mod database;
mod defragment;
mod departure;
mod force_new_cluster;
mod founding;
mod founding_token;
mod identity_repair;
mod inherited;
mod lineage;
mod migrate;
pub(crate) mod open;
mod predecessor;
mod restore;
mod salvage;
mod token_ledger;
mod token_rights;
mod unused_store;
mod without_storage;

pub use self::bootstrap::{
    BootstrapError, PeerUrlMismatch, check_founding, differs_only_in_token, find_own_member,
};
pub use self::cluster_identity::ClusterSummary;
pub use self::defragment::defragment;
pub use self::departure::Departure;
pub use self::force_new_cluster::{Recovery, recover};
pub use self::founding_token::{was_founded_alone, was_founded_with};
pub use self::identity_repair::check_identity;
pub use self::inherited::InheritedTokens;
pub use self::lineage::BackupRelation;
pub use self::open::{open, open_on};
pub use self::predecessor::Predecessor;
pub use self::restore::{RestoreConfig, SnapshotOrigin, restore};
pub use self::salvage::salvage;
pub use self::token_ledger::{TokenLedger, TokenState};
pub use self::unused_store::{StoreUse, find_store_use};
pub use self::without_storage::open_without_storage;
pub use solder_engine::options::MemberIds;
