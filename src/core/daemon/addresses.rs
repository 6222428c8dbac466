//! Reports listen addresses that this board does not have yet. Wi-Fi, for example, may connect
//! minutes after startup.
//!
//! `system::listen_freebind` binds such addresses at startup, so they work as soon as they appear.

use std::net::SocketAddr;
use std::time::Duration;

use async_io::Timer;
use solder_base::system::is_own_address;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::ADDRESS_MISSING;
use solder_member::Member;

/// The polling interval. Each poll costs one system call per address.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the addresses in `bound` that this board does not have, and logs a warning about them.
pub(super) fn find_missing(bound: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let missing: Vec<_> = bound.filter(|address| !is_own_address(address.ip())).collect();
    if !missing.is_empty() {
        log::warn!("{}", warning(&missing));
    }
    missing
}

fn warning(missing: &[SocketAddr]) -> Condition {
    let addresses: Vec<String> = missing.iter().map(ToString::to_string).collect();
    let details = format!(
        "not serving at {} yet, because this board does not have the address",
        addresses.join(", ")
    );
    ADDRESS_MISSING.report(details)
}

/// Reports the missing addresses as a condition, and logs each one when it appears. Returns when
/// none is missing.
pub(super) async fn watch(member: Member, mut missing: Vec<SocketAddr>) {
    while !missing.is_empty() {
        member.health().report(warning(&missing));
        Timer::after(POLL_INTERVAL).await;

        let (appeared, remaining): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|address| is_own_address(address.ip()));
        for address in appeared {
            log::info!("{address} is now available, and Solder is serving there");
        }
        missing = remaining;
    }

    member.health().clear(ADDRESS_MISSING);
}
