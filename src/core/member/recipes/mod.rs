//! Server-side locks and elections. These are the recipes that etcd clients build from keys, leases
//! and watches, run by the member that receives the request.
//!
//! ```text
//!   NAME/7b     created at revision 12    is first: it holds the lock, or is the leader
//!   NAME/1f4    created at revision 15    waits until the key of revision 12 is deleted
//!   NAME/9      created at revision 16    waits until the key of revision 15 is deleted
//! ```
//!
//! Each lease has one key under a name, ending in the lease ID in hexadecimal. The oldest key is
//! the holder. The keys and their order are the same as in etcd, so clients that run the recipe
//! themselves share the same queue.
//!
//! - Each waiter watches only the key before its own, so a release wakes one client, however many
//!   are waiting.
//! - A key becomes the holder only if a read still finds it after all older keys were deleted. So
//!   an expired or revoked lease never becomes the holder. After a wait, that read is linearizable.
//! - Each holder's key has a higher create revision than the previous holder's. This is the fencing
//!   revision, which a resource can use to reject an earlier holder.
//!
//! Requests, HTTP and permissions are handled in `solder_api`.

mod election;
mod queue;

pub use self::election::{leader, proclaim, resign};
pub use self::queue::{AcquireError, Contender, queue_range};
