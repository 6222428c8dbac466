//! Announces this board by mDNS: through avahi, the system's mDNS daemon, if it is running,
//! otherwise with a built-in responder.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use if_addrs::IfAddr;
use log::Level;

use super::avahi::{Avahi, AvahiStop};
use super::responder::Publication;
use super::server::MdnsServer;
use super::{MdnsService, Network};

/// How long to wait for avahi to restart, as it does during an upgrade. Two responders would steal
/// each other's packets.
const RESTART_GRACE: Duration = Duration::from_secs(10);

/// The retry delay after a failure, which may be persistent.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often the built-in responder looks for changed addresses, as after a new DHCP lease.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Announces the service on the local network for as long as the future is polled.
pub async fn announce<T>(service: &MdnsService) -> T {
    let mut avahi = Avahi::default();
    let logger = DedupLog::default();

    loop {
        // This returns only when avahi is not running or has failed.
        let stopped = avahi.publish(service, &logger).await;

        let pause = if stopped.was_published { RESTART_GRACE } else { Duration::ZERO };
        let responder = async {
            Timer::after(pause).await;
            run_responder(service, &stopped.reason, &logger).await
        };
        or(avahi.wait_for_start(), responder).await;
    }
}

/// Runs the built-in responder, and restarts it after each failure.
async fn run_responder<T>(service: &MdnsService, reason: &AvahiStop, logger: &DedupLog) -> T {
    loop {
        let Err(error) = try_run_responder(service, reason, logger).await;
        let text = format!(
            "cannot announce this board by mDNS: {reason}, and the built-in responder failed: \
             {error}"
        );
        logger.log(Level::Warn, text);
        Timer::after(RETRY_DELAY).await;
    }
}

async fn try_run_responder(
    service: &MdnsService,
    reason: &AvahiStop,
    logger: &DedupLog,
) -> io::Result<Infallible> {
    let started = format!(
        "announcing this board by mDNS as {:?} with the built-in responder, because {reason}",
        service.name
    );

    let mut server = MdnsServer::default();
    loop {
        // The server keeps responding while the addresses are being listed.
        let networks = or(smol::unblock(multicast_networks), server.serve()).await?;
        let services = vec![service.clone()];
        server.publish(Publication { services, networks, ..Publication::default() })?;
        logger.log(Level::Info, started.clone());

        or(Timer::after(ADDRESS_CHECK_INTERVAL), server.serve()).await;
    }
}

/// Lists all addresses of the connected interfaces, except loopback and tunnels. This can block
/// while a network driver is busy.
fn multicast_networks() -> io::Result<Vec<Network>> {
    let mut networks = Vec::new();
    for entry in if_addrs::get_if_addrs()? {
        let Some(interface) = entry.index else { continue };
        if !entry.is_oper_up() || entry.is_loopback() || entry.is_p2p() {
            continue;
        }

        let prefix_len = match &entry.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        };
        networks.push(Network { interface, address: entry.ip(), prefix_len });
    }
    Ok(networks)
}

/// Logs messages, but not the same message twice in a row.
#[derive(Default)]
pub(super) struct DedupLog {
    last_text: RefCell<String>,
}

impl DedupLog {
    pub(super) fn log(&self, level: Level, text: String) {
        if *self.last_text.borrow() != text {
            log::log!(level, "{text}");
            self.last_text.replace(text);
        }
    }
}
