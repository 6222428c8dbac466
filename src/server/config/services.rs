//! Parses the service tables of the config file, and the DNS and mDNS settings for finding
//! services.
//!
//! ```toml
//! [service.web]
//! port = 8080
//! check = "/health"
//! ```

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use solder_base::input;
use solder_edge::services::{KEYS, Service, ServiceSettings, validate_name};

use super::error::{ConfigError, TableError, ValueError};
use super::file::TableKind;
use super::reader::SettingsReader;
use super::suggest::Hint;

const DNS_PORT: u16 = 8600;

/// Parses the service settings. `by_url` is true if this board's cluster is one that boards join by
/// URL.
pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
    by_url: bool,
) -> Result<ServiceSettings, ConfigError> {
    let services = services(reader)?;
    let configured = reader.list("dns");
    let dns_by_default = by_url || !services.is_empty() || reader.raw.profile.is_some();
    let dns_is_optional = configured.is_empty();
    // Without the `dns` setting, DNS listens on localhost if the board joins by URL, has services
    // or has a profile. Failing to bind that default address is not an error.
    let dns = match &configured[..] {
        [] if dns_by_default => {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, DNS_PORT));
            reader.record_derived(
                "dns",
                Vec::<String>::new(),
                format!("default: {address} on this board"),
            );
            vec![address]
        }
        [off] if input::parse_bool(off) == Some(false) => Vec::new(),
        addresses => {
            let read = |text: &String| {
                let invalid = || ValueError::InvalidDnsAddress { text: text.clone() };
                parse_listen_address(text, DNS_PORT).ok_or_else(|| reader.error("dns", invalid()))
            };
            addresses.iter().map(read).collect::<Result<_, _>>()?
        }
    };
    let mdns_enabled = !reader.parse_bool("no-mdns")?;
    let command_socket = if cfg!(feature = "gpio") { command_socket(reader)? } else { None };
    Ok(ServiceSettings { services, command_socket, dns, dns_is_optional, mdns_enabled })
}

/// The socket of the systemd unit that runs external programs. With `None`, they run as children of
/// this process.
pub(super) fn command_socket(
    reader: &mut SettingsReader<'_>,
) -> Result<Option<PathBuf>, ConfigError> {
    reader.optional("command-socket", |path| input::expand_home(path, None))
}

/// Parses a listen address such as `127.0.0.1:8600`, `localhost` or `8600`. `port` is the default
/// port.
pub(super) fn parse_listen_address(text: &str, port: u16) -> Option<SocketAddr> {
    let text = input::unquote(text).replace("localhost", "127.0.0.1");
    let address = text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, port)));
    address.or_else(|| Some(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), text.parse().ok()?)))
}

fn services(reader: &SettingsReader<'_>) -> Result<BTreeMap<String, Service>, ConfigError> {
    let mut all = BTreeMap::new();
    for section in reader.raw.sections(TableKind::Service) {
        let name = validate_name(section.name).map_err(|error| section.error(error))?;

        // Skip the placeholder entry of an empty table.
        let settings = || section.entries.iter().filter(|entry| !entry.key.is_empty());
        if let Some(unknown) =
            settings().find(|entry| !KEYS.contains(&&*entry.key.to_ascii_lowercase()))
        {
            let hint = match Hint::for_table_key(&unknown.key, &KEYS) {
                Hint::None => Hint::ValidKeys(&KEYS),
                hint => hint,
            };
            let error = TableError::UnknownServiceKey { key: unknown.key.clone(), hint };
            return Err(section.error_at(Some(unknown), error));
        }
        let pairs =
            settings().map(|entry| (entry.key.to_ascii_lowercase(), entry.text.clone())).collect();
        // Only a service from the config file may run a program or check another machine.
        let is_trusted = true;
        let service = Service::parse(&pairs, is_trusted).map_err(|error| {
            let entry = error.key().and_then(|key| section.entry(key));
            section.error_at(entry, error)
        })?;

        // `[service.web]` and `[service.Web]` name the same service.
        if all.insert(name.clone(), service).is_some() {
            return Err(section.error(TableError::DuplicateService { name }));
        }
    }
    Ok(all)
}
