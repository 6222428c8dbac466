//! The IPv4 address that moves with a singleton.
//!
//! The address always has a lifetime that ends before the lease does, so the kernel removes it even
//! if this process hangs.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use solder_base::signal::join_all;

use super::error::{Result, SingletonError};
use super::{netlink, tool};

const INTERFACES_DIR: &str = "/sys/class/net";

/// Wi-Fi loses broadcasts, so each ARP request is sent this many times.
const ARP_REPEATS: u32 = 3;
const PROBE_SPACING: Duration = Duration::from_millis(100);

/// The previous holder may be about to lose the address, so a conflict is checked again.
const CONFLICT_RETRIES: u32 = 2;
const CONFLICT_RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct FloatingIp {
    pub(super) address: Ipv4Addr,
    pub(super) interface: String,
}

impl FloatingIp {
    /// Finds the interface for an address, and checks that this board could use the address.
    pub(super) async fn locate(address: Ipv4Addr, interface: Option<&str>) -> Result<FloatingIp> {
        if !tool::is_installed("ip") || !tool::is_installed("arping") {
            return Err(SingletonError::ToolsMissing);
        }

        let (network, interface) = find_network(address, interface).await?;
        let ip = FloatingIp { address, interface };
        if !ip.has_link() {
            return Err(SingletonError::NoLink(ip.interface));
        }
        if ip.is_on_this_board().await? {
            return Err(SingletonError::OwnAddress(address));
        }
        if is_reserved(address, &network) {
            return Err(SingletonError::AddressReserved { address, network });
        }
        Ok(ip)
    }

    pub(super) fn has_link(&self) -> bool {
        let path = Path::new(INTERFACES_DIR).join(&self.interface).join("carrier");
        fs::read(path).is_ok_and(|carrier| carrier.starts_with(b"1"))
    }

    async fn is_on_this_board(&self) -> Result<bool> {
        let address = self.address.to_string();
        let found = tool::run("ip", &["-4", "address", "show", "to", &address]).await?;
        Ok(!found.is_empty())
    }

    /// Fails if another machine keeps responding to ARP requests for the address.
    pub(super) async fn ensure_unused(&self) -> Result {
        let mut retries = 0;
        while let Some(mac) = self.find_owner().await? {
            if retries == CONFLICT_RETRIES {
                return Err(SingletonError::AddressInUse { address: self.address, mac });
            }
            retries += 1;
            Timer::after(CONFLICT_RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Each probe waits a second for a reply, so the probes overlap to keep a failover short.
    async fn find_owner(&self) -> Result<Option<String>> {
        let probes = (0..ARP_REPEATS).map(|index| async move {
            Timer::after(PROBE_SPACING * index).await;
            self.probe().await
        });

        for result in join_all(probes).await {
            if let Some(mac) = result? {
                return Ok(Some(mac));
            }
        }
        Ok(None)
    }

    /// Sends one ARP probe (RFC 5227), and returns the MAC address that replies.
    async fn probe(&self) -> Result<Option<String>> {
        let address = self.address.to_string();
        let args = ["-D", "-c", "1", "-w", "1", "-I", &self.interface, &address];
        let output = tool::output("arping", &args).await?;
        if !matches!(output.status.code(), Some(0 | 1)) {
            return Err(tool::failure("arping", &output));
        }

        // A reply is printed as "Unicast reply from 10.0.0.53 [B8:27:EB:01:02:03]  0.6ms".
        let stdout = String::from_utf8_lossy(&output.stdout);
        Ok(stdout.split(['[', ']']).nth(1).map(str::to_ascii_lowercase))
    }

    /// Adds the address or extends its lifetime, which is rounded down to whole seconds.
    pub(super) fn keep_for(&self, lifetime: Duration) -> Result {
        let lifetime_s = lifetime.as_secs() as u32;
        netlink::replace_address(self.address, &self.interface, lifetime_s)
            .map_err(|source| SingletonError::System { action: "add the floating IP", source })
    }

    /// Updates the ARP caches of other machines. Each `arping` sends only one packet, so the
    /// announcements end with this process.
    pub(super) async fn announce(&self) {
        let address = self.address.to_string();
        let args = ["-q", "-U", "-c", "1", "-I", &self.interface, &address];

        for _ in 0..ARP_REPEATS {
            let next = Timer::after(Duration::from_secs(1));
            if let Err(error) = tool::run("arping", &args).await {
                errln!("Warning: cannot announce {address}: {error}");
            }
            next.await;
        }
    }

    /// Succeeds if the board no longer has the address, which may also have expired already.
    pub(super) async fn remove(&self) -> Result {
        let address = format!("{}/32", self.address);
        match tool::run("ip", &["address", "delete", &address, "dev", &self.interface]).await {
            Err(error) if self.is_on_this_board().await? => Err(error),
            _ => Ok(()),
        }
    }
}

/// Returns the directly connected network that contains the address, and its interface.
async fn find_network(address: Ipv4Addr, wanted: Option<&str>) -> Result<(String, String)> {
    if let Some(interface) = wanted
        && !Path::new(INTERFACES_DIR).join(interface).exists()
    {
        return Err(SingletonError::NoInterface(interface.to_owned()));
    }

    // `ip` fails if the board has no route at all, which also means that there is no network.
    let args = ["-4", "route", "show", "match", &address.to_string(), "scope", "link"];
    let routes = tool::output("ip", &args).await?.stdout;

    for route in String::from_utf8_lossy(&routes).lines() {
        let words: Vec<&str> = route.split_whitespace().collect();
        if let [network, "dev", interface, ..] = words[..]
            && network.contains('/')
            && wanted.is_none_or(|wanted| wanted == interface)
        {
            return Ok((network.to_owned(), interface.to_owned()));
        }
    }
    Err(SingletonError::NoNetwork(address))
}

/// Besides the network and broadcast addresses, the first address is reserved: Solder finds its own
/// address by looking up the route to it.
fn is_reserved(address: Ipv4Addr, network: &str) -> bool {
    let prefix_len = network.split_once('/').and_then(|(_, bits)| bits.parse().ok());
    let host_mask = u32::MAX.unbounded_shr(prefix_len.unwrap_or(u32::BITS));

    let host = address.to_bits() & host_mask;
    host <= 1 || host == host_mask
}
