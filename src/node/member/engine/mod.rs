//! The main thread's event loop, and the member's in-memory state and decisions.

pub(super) mod checksums;
pub(super) mod client_urls;
mod clock;
pub(super) mod compactor;
pub(super) mod core;
pub(super) mod event_loop;
pub(super) mod handle;
pub(super) mod https_ca;
pub(super) mod leases;
pub(super) mod logins;
pub(super) mod member_table;
pub(super) mod metrics;
pub(super) mod opened;
pub(super) mod peer_rpc;
pub(super) mod quota;
pub(super) mod replica_options;
pub(super) mod revision_times;
pub(super) mod role_times;
pub(super) mod timeout_advice;
pub(super) mod token_cache;
pub(super) mod watches;

/// Runs a closure when it is dropped, so that a task cleans up even if it is cancelled.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
