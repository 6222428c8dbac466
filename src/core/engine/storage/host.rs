//! What the storage jobs need from a board, apart from its WAL and its database.

use std::io;
use std::time::Instant;

use solder_base::types::Entry;
use solder_mvcc::store::StoreOutline;

pub trait Host: Send + Sync {
    /// A job blocks, so one time from its caller would not do.
    fn now(&self) -> Instant;

    /// The file of the `RepairLog`.
    fn repairs_file(&self) -> &dyn SmallFile;

    /// The file of the `SavedAccess`.
    fn access_file(&self) -> &dyn SmallFile;

    /// A text that changes whenever the database is written or replaced.
    fn database_version(&self) -> Option<String>;

    /// Forgets the crashes that were blamed on the database.
    fn forget_crashes(&self);

    /// Reads the entries after the database's last entry from the WAL, which is open. `None`: the
    /// WAL lacks that entry.
    fn entries_after(&self, database: &StoreOutline) -> Option<Vec<Entry>>;
}

/// A file that is replaced atomically, and that remembers the content that it should have.
pub trait SmallFile: Send + Sync {
    /// Returns the content on the disk, unless it is missing or damaged.
    fn read(&self) -> Option<String>;

    /// Chooses the content for the next `save`. Never waits for the disk.
    fn set(&self, content: &str);

    /// Returns the content from the last `set`.
    fn wanted(&self) -> Option<String>;

    /// Makes the wanted content durable.
    fn save(&self) -> io::Result<()>;

    fn remove(&self) -> io::Result<()>;
}
