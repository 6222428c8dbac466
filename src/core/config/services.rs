//! Parses the service tables of the config file, and the DNS and mDNS settings for finding
//! services.
//!
//! ```toml
//! [service.web]
//! port = 8080
//! check = "/health"
//!
//! [service.web-2]
//! name = "web"
//! port = 8081
//! ```

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;
use solder_base::input;
use solder_service_runtime::{CatalogBudget, IpNetwork, KEYS, Service, ServiceSettings};

use crate::error::{ConfigError, TableError, ValueError};
use crate::file::{FileEntry, Section, TableKind};
use crate::reader::SettingsReader;
use crate::suggest::Hint;

const DNS_PORT: u16 = 8600;

/// The minimum holds about a hundred instances, and the maximum fits a 32-bit address space.
const CATALOG_BYTES: RangeInclusive<i64> = (1 << 20)..=(1 << 30);

/// Parses the service settings. `uses_board_keys` is true if boards join this cluster by URL.
pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
    uses_board_keys: bool,
) -> Result<ServiceSettings, ConfigError> {
    let services = services(reader)?;
    let budget = budget(reader, &services)?;

    let configured_dns = reader.list("dns");
    let dns_by_default = uses_board_keys || !services.is_empty() || reader.raw.profile.is_some();
    let dns = if configured_dns.is_empty() && dns_by_default {
        vec![default_dns_address(reader)]
    } else {
        parse_dns_addresses(&configured_dns).map_err(|error| reader.error("dns", error))?
    };
    // Failing to bind the default address is not an error.
    let dns_is_optional = configured_dns.is_empty();

    let check_networks = check_networks(reader)?;
    let mdns_enabled = !reader.parse_bool("no-mdns")?;
    let command_socket = if cfg!(feature = "gpio") { command_socket(reader)? } else { None };
    Ok(ServiceSettings {
        services,
        budget,
        check_networks,
        command_socket,
        dns,
        dns_is_optional,
        mdns_enabled,
    })
}

/// Too many services are only a warning, because an error would also stop the board's devices.
fn budget(
    reader: &mut SettingsReader<'_>,
    services: &BTreeMap<String, Arc<Service>>,
) -> Result<CatalogBudget, ConfigError> {
    let bytes = reader.bytes("catalog-bytes-max", CATALOG_BYTES)? as usize;
    let budget = CatalogBudget { bytes };

    let needed = CatalogBudget::needed_for(services.values().map(Arc::as_ref));
    if needed.bytes > budget.bytes {
        reader.warnings.push(format!(
            "the services in the config files need more memory than {budget} allows, so Solder \
             skips some. Remove services or their tags, or set catalog-bytes-max to {}MiB",
            needed.mebibytes()
        ));
    }
    Ok(budget)
}

/// Returns the default address, and mentions it in the report of `solder check-config`.
fn default_dns_address(reader: &mut SettingsReader<'_>) -> SocketAddr {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, DNS_PORT));
    let origin = format!("default: {address} on this board");
    reader.record_derived("dns", Vec::<String>::new(), origin);
    address
}

/// Parses a list of addresses, or a single word such as `off`, which disables DNS.
fn parse_dns_addresses(items: &[String]) -> Result<Vec<SocketAddr>, ValueError> {
    if let [word] = items
        && input::parse_bool(word) == Some(false)
    {
        return Ok(Vec::new());
    }

    let mut addresses = Vec::new();
    for text in items {
        let Some(address) = parse_listen_address(text, DNS_PORT) else {
            return Err(ValueError::InvalidDnsAddress { text: text.clone() });
        };
        addresses.push(address);
    }
    Ok(addresses)
}

/// The socket of the systemd unit that runs external programs. With `None`, they run as children of
/// this process.
pub(crate) fn command_socket(
    reader: &mut SettingsReader<'_>,
) -> Result<Option<PathBuf>, ConfigError> {
    reader.optional("command-socket", |path| input::expand_home(path, None))
}

/// Parses a listen address such as `127.0.0.1:8600`, `localhost` or `8600`.
pub(crate) fn parse_listen_address(text: &str, default_port: u16) -> Option<SocketAddr> {
    let text = input::unquote(text).replace("localhost", "127.0.0.1");

    if let Ok(address) = text.parse::<SocketAddr>() {
        Some(address)
    } else if let Ok(ip) = text.parse::<IpAddr>() {
        Some(SocketAddr::new(ip, default_port))
    } else if let Ok(port) = text.parse::<u16>() {
        Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
    } else {
        None
    }
}

fn check_networks(reader: &mut SettingsReader<'_>) -> Result<Vec<IpNetwork>, ConfigError> {
    let key = "check-networks";
    let networks: Result<_, _> = reader.list(key).iter().map(|text| text.parse()).collect();
    networks.map_err(|error| reader.error(key, ValueError::Network(error)))
}

fn services(
    reader: &mut SettingsReader<'_>,
) -> Result<BTreeMap<String, Arc<Service>>, ConfigError> {
    let mut services = BTreeMap::new();
    for section in reader.raw.sections(TableKind::Service) {
        let service = parse_service(&section)?;
        let id = service.id.id.clone();

        // `[service.web]` and `[service.Web]` name the same instance.
        if services.contains_key(&id) {
            return Err(section.error(TableError::DuplicateService { name: id }));
        }
        if let Some(warning) = service.definition().txt_warning() {
            reader.warnings.push(format!("service {id}: {warning}"));
        }
        services.insert(id, Arc::new(service));
    }
    Ok(services)
}

/// The table's name is the default for both `name` and `id`.
fn parse_service(section: &Section<'_>) -> Result<Service, ConfigError> {
    let mut name = section.name;
    let mut fields = Vec::new();
    for entry in section.entries.iter().filter(|entry| !entry.is_placeholder()) {
        let key = entry.key.to_ascii_lowercase();
        if key == "name" {
            name = &entry.text;
        } else if KEYS.contains(&key.as_str()) {
            fields.push((key, field_value(entry)));
        } else {
            return Err(unknown_key(section, entry));
        }
    }

    if section.entry("id").is_none() {
        fields.push(("id".to_owned(), input::unquote(section.name).into()));
    }

    Service::configured(name, &fields).map_err(|error| {
        let entry = error.key().and_then(|key| section.entry(key));
        section.error_at(entry, error)
    })
}

fn field_value(entry: &FileEntry) -> Value {
    match &entry.collection {
        Some(collection) => collection.to_json(),
        None => entry.text.as_str().into(),
    }
}

fn unknown_key(section: &Section<'_>, entry: &FileEntry) -> ConfigError {
    let hint = match Hint::for_table_key(&entry.key, &KEYS) {
        Hint::None => Hint::ValidKeys(&KEYS),
        hint => hint,
    };
    section.error_at(Some(entry), TableError::UnknownServiceKey { key: entry.key.clone(), hint })
}
