//! Parses the service tables of the config file, and the DNS and mDNS settings for finding services.
//!
//! ```toml
//! [service.web]
//! port = 8080
//! check = "/health"
//! ```

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use solder_base::input;
use solder_edge::services::{KEYS, Service, Settings, plain_name};

use super::{
    file::{Kind, hint},
    reading::Reading,
};

const DNS_PORT: u16 = 8600;

/// `joins` is true if this board's cluster is one that boards join by URL.
pub(super) fn settings(reading: &mut Reading<'_>, joins: bool) -> Result<Settings, String> {
    let services = services(reading)?;
    let given = reading.list("dns");
    let is_for_boards = joins || !services.is_empty() || reading.written.profile.is_some();
    let dns_is_optional = given.is_empty();
    let dns = match &given[..] {
        [] if is_for_boards => {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, DNS_PORT));
            reading.derive("dns", Vec::<String>::new(), format!("default, which is {address} here"));
            vec![address]
        }
        [off] if input::switch(off) == Some(false) => Vec::new(),
        places => {
            let read = |text: &String| {
                let wrong =
                    || format!("{text:?} is no address: write for example 127.0.0.1:{DNS_PORT}, or off");
                place(text, DNS_PORT).ok_or_else(|| reading.error("dns", wrong()))
            };
            places.iter().map(read).collect::<Result<_, _>>()?
        }
    };
    let announces = !reading.switch("no-mdns")?;
    let command_socket = if cfg!(feature = "gpio") { command_socket(reading)? } else { None };
    Ok(Settings { services, command_socket, dns, dns_is_optional, announces })
}

/// The socket of the systemd unit that runs external programs. With `None`, they run as children of this process.
pub(super) fn command_socket(reading: &mut Reading<'_>) -> Result<Option<PathBuf>, String> {
    reading.optional("command-socket", |path| input::path(path, None))
}

/// Parses a listen address such as `127.0.0.1:8600`, `localhost` or `8600`. `port` is the default port.
pub(super) fn place(text: &str, port: u16) -> Option<SocketAddr> {
    let text = input::bare(text).replace("localhost", "127.0.0.1");
    let address = text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, port)));
    address.or_else(|| Some(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), text.parse().ok()?)))
}

fn services(reading: &Reading<'_>) -> Result<BTreeMap<String, Service>, String> {
    let mut all = BTreeMap::new();
    for section in reading.written.sections(Kind::Service) {
        let wrong = |key: &str, what: String| match key {
            "" => section.wrong(what),
            key => section.wrong_at(section.entry(key), format_args!("{key}: {what}")),
        };
        let name = plain_name(section.name).map_err(|error| wrong("", error))?;
        let settings = || section.entries.iter().filter(|entry| !entry.key.is_empty());
        if let Some(unknown) = settings().find(|entry| !KEYS.contains(&&*entry.key.to_ascii_lowercase())) {
            let hint = match hint(&unknown.key, KEYS.into_iter()) {
                hint if hint.is_empty() => format!(": there are {}", KEYS.join(", ")),
                hint => hint,
            };
            return Err(wrong(&unknown.key, format!("there is no such key{hint}")));
        }
        let pairs = settings().map(|entry| (entry.key.to_ascii_lowercase(), entry.text.clone())).collect();
        let service = Service::read(&pairs, true).map_err(|found| wrong(&found.key, found.what))?;
        // `[service.web]` and `[service.Web]` name the same service.
        if all.insert(name.clone(), service).is_some() {
            return Err(wrong("", format!("another table describes {name} already")));
        }
    }
    Ok(all)
}
