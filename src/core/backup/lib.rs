//! Replaces the data of this board: backups, restores, recovery, `solder join` and the import of
//! etcd's snapshots. This crate is internal.
//!
//! `solder-cli` parses the flags, asks the operator and prints the results.
//! [`solder_engine::remedy`] chooses between rejoining, recovering and restoring.
//!
//! | job | modules |
//! |---|---|
//! | What a backup contains | `file`, `board_part`, `ca_copy`, `etcd_snapshot` |
//! | Making a backup | `download`, `save`, `rotation` |
//! | Asking the other boards | `survey` |
//! | Starting a new cluster | `restore`, `recover`, `revision`, `tokens` |
//! | Joining another cluster | `join` |
//! | Changing this board, and undoing that | `server`, `data_dir`, `rollback` |
//! | What extensions add | `part` |

pub mod board_part;
pub mod ca_copy;
pub mod data_dir;
pub mod download;
pub mod etcd_snapshot;
pub mod file;
pub mod join;
mod part;
pub mod recover;
pub mod restore;
pub mod revision;
pub mod rollback;
pub mod rotation;
pub mod save;
pub mod server;
pub mod survey;
pub mod tokens;
pub mod warning;

pub use self::part::{Drains, Part, Parts};
