//! Operating system helpers that several layers share: files, sockets, thread priorities and file system detection.

mod files;
mod priority;
pub mod served;
mod sockets;
mod storage;

pub use self::{
    files::{owner_only, rename, sync_directory, write_whole},
    priority::lower_priority,
    sockets::{explain_bind_error, host_name, is_own_address, listen, listen_early},
    storage::{Unfit, Volatile, is_copied_on_write, overwrite_in_place, unfit, volatile},
};
