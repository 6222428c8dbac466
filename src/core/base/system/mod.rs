//! Operating system helpers that several layers share: files, sockets, thread priorities and file
//! system detection.

mod block_device;
mod files;
pub mod local_server;
mod owner;
mod priority;
mod receive_delay;
mod sockets;
mod storage;

pub use solder_client_base::system::is_own_address;

pub use self::block_device::BlockDevice;
pub use self::files::{
    create_private, create_temporary, if_exists, rename_durably, restrict_to_owner,
    runtime_directory, sync_directory, with_suffix, write_atomic,
};
pub use self::owner::{
    Owner, OwnerGuard, act_as_owner, act_as_user, check_links, foreign_link_error, write_as_owner,
};
pub use self::priority::lower_priority;
pub use self::receive_delay::{ReceiveDelay, receive_delay};
pub use self::sockets::{
    ListenAddress, PortReservation, explain_bind_error, host_name, listen, listen_freebind,
};
pub use self::storage::{
    UnsuitableFs, VolatileStorage, detect_unsuitable, detect_volatile, disable_copy_on_write,
    is_copy_on_write,
};
