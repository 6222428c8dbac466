//! The faults that a test can inject into real processes.
//!
//! | Fault | Use |
//! |---|---|
//! | A crash now | [`Server::kill`](crate::Server::kill) |
//! | A crash at a named point in the code | [`CRASH_AT`] |
//! | A frozen process | [`Server::pause`](crate::Server::pause) |
//! | A thread that is stuck at a named point in the code | [`Hold`] |
//! | A partition, packet loss, or a new address | [`Network`] |
//! | A full or read-only disk | [`SmallDisk`] |
//! | Little memory | [`MemoryLimit`] |
//!
//! For code that runs in the test's own process, [`SimDisk`](crate::sim_disk::SimDisk) and the
//! store's `SimBackend` simulate disk faults.

mod disk;
mod hold;
mod memory;
pub mod network;

pub use disk::SmallDisk;
pub use hold::Hold;
pub use memory::MemoryLimit;
pub use network::Network;

/// Set this environment variable to the name of a crash point. The process aborts when it gets
/// there.
pub const CRASH_AT: &str = "SOLDER_TEST_DIE_AT";
