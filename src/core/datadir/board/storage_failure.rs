//! Decides which errors at startup are a [`StorageFailure`], after which the board runs its devices
//! without its WAL and its database. The functions return `None` if the storage is not at fault.

use solder_engine::storage::failure::{FailureKind, StorageFailure};
use solder_mvcc::store::StoreError;
use solder_peer::IdentityError;
use solder_wal::WalError;

use super::open_error::OpenError;

pub fn of_open_error(error: &OpenError) -> Option<StorageFailure> {
    match error {
        OpenError::Io { path, problem, error } => {
            Some(StorageFailure::disk(format!("{} {problem}: {error}", path.display())))
        }
        OpenError::CannotRaiseFormat { path, error } => Some(StorageFailure::disk(format!(
            "cannot upgrade the data in {}: {error}",
            path.display()
        ))),
        OpenError::LostWal { damage, fix } => Some(StorageFailure {
            kind: FailureKind::LostWal,
            problem: damage.to_string(),
            fix: fix.clone(),
        }),
        OpenError::LogGap(_)
        | OpenError::DamagedIdentity { .. }
        | OpenError::IdentityRepairOff { .. }
        | OpenError::Wal(WalError::Damaged(_))
        | OpenError::Store(StoreError::Corrupt { .. } | StoreError::Foreign { .. }) => {
            Some(StorageFailure::unusable_file(error))
        }
        OpenError::Store(error) => StorageFailure::from_store_error(error),
        OpenError::Wal(error) => StorageFailure::from_wal_error(error),
        OpenError::Keys(error) => of_key_error(error),
        _ => None,
    }
}

pub fn of_key_error(error: &IdentityError) -> Option<StorageFailure> {
    match error {
        IdentityError::Create { .. }
        | IdentityError::Read { .. }
        | IdentityError::Write { .. }
        | IdentityError::Rename { .. }
        | IdentityError::Remove { .. } => Some(StorageFailure::disk(error.to_string())),
        IdentityError::LostKey { .. } => Some(StorageFailure::unusable_file(error)),
        _ => None,
    }
}
