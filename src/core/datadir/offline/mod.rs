//! Works on a data directory whose member is not running: founding, the checks at startup, restore,
//! salvage, defragment, and force-new-cluster.

mod board_name;
mod board_tokens;
mod bootstrap;
mod cluster_identity;
pub(crate) mod database;
mod defragment;
mod departure;
mod force_new_cluster;
mod founding;
mod founding_token;
mod identity_repair;
mod inherited;
mod lineage;
mod predecessor;
mod restore;
mod salvage;
mod token_ledger;
mod unused_store;

pub use self::board_name::resolve_name;
pub use self::bootstrap::{
    BootstrapError, PeerUrlMismatch, check_founding, differs_only_in_token, find_own_member,
    normalize_urls,
};
pub use self::cluster_identity::{
    ClusterSummary, ancestor_incarnations, former_incarnations, founder_hash,
};
pub use self::database::{Opener, open_disk};
pub use self::defragment::defragment;
pub use self::departure::Departure;
pub use self::force_new_cluster::{Recovery, load_identity, recover};
pub use self::founding::{configured_names, initial_identity};
pub use self::founding_token::{was_founded_alone, was_founded_with};
pub use self::identity_repair::check_identity;
pub use self::inherited::InheritedTokens;
pub use self::lineage::BackupRelation;
pub use self::predecessor::Predecessor;
pub use self::restore::{RestoreConfig, SnapshotOrigin, restore};
pub use self::salvage::salvage;
pub use self::token_ledger::{TokenLedger, TokenState};
pub use self::unused_store::{StoreUse, find_store_use};
