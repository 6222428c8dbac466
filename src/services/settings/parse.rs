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
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde_json::Value;
use solder_base::input;
use solder_config::{
    BoardFacts, ConfigError, FileEntry, Hint, SettingsReader, Table, parse_listen_address,
};
use solder_service_runtime::{CatalogBudget, IpNetwork, KEYS, Service, ServiceSettings};

use super::TABLES;

const DNS_PORT: u16 = 8600;

/// The minimum holds about a hundred instances, and the maximum fits a 32-bit address space.
const CATALOG_BYTES: RangeInclusive<i64> = (1 << 20)..=(1 << 30);

#[derive(Debug, thiserror::Error)]
enum ServiceSettingError {
    #[error("{key}: unknown key{hint}")]
    UnknownKey { key: String, hint: Hint },
    #[error("another table already defines {name}")]
    Duplicate { name: String },
    #[error("{text:?} is not a valid address. Use an address such as 127.0.0.1:8600, or off")]
    InvalidDnsAddress { text: String },
}

pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
    board: &BoardFacts<'_>,
) -> Result<ServiceSettings, ConfigError> {
    let services = services(reader)?;
    let budget = budget(reader, &services)?;

    let configured_dns = reader.list("dns");
    let dns_by_default = board.uses_board_keys || !services.is_empty() || board.has_profile;
    let dns = if configured_dns.is_empty() && dns_by_default {
        vec![default_dns_address(reader)]
    } else {
        parse_dns_addresses(&configured_dns).map_err(|error| reader.error("dns", error))?
    };
    // Failing to bind the default address is not an error.
    let dns_is_optional = configured_dns.is_empty();

    let check_networks = check_networks(reader)?;
    let mdns_enabled = !reader.parse_bool("no-mdns")?;
    let command_socket = reader.command_socket()?;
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
fn parse_dns_addresses(items: &[String]) -> Result<Vec<SocketAddr>, ServiceSettingError> {
    if let [word] = items
        && input::parse_bool(word) == Some(false)
    {
        return Ok(Vec::new());
    }

    let mut addresses = Vec::new();
    for text in items {
        let Some(address) = parse_listen_address(text, DNS_PORT) else {
            return Err(ServiceSettingError::InvalidDnsAddress { text: text.clone() });
        };
        addresses.push(address);
    }
    Ok(addresses)
}

fn check_networks(reader: &mut SettingsReader<'_>) -> Result<Vec<IpNetwork>, ConfigError> {
    let key = "check-networks";
    let networks: Result<_, _> =
        reader.list(key).iter().map(|text| text.parse::<IpNetwork>()).collect();
    networks.map_err(|error| reader.error(key, error))
}

fn services(
    reader: &mut SettingsReader<'_>,
) -> Result<BTreeMap<String, Arc<Service>>, ConfigError> {
    let mut services = BTreeMap::new();
    for table in reader.tables(&TABLES) {
        let service = parse_service(&table)?;
        let id = service.id.id.clone();

        // `[service.web]` and `[service.Web]` name the same instance.
        if services.contains_key(&id) {
            return Err(table.error(ServiceSettingError::Duplicate { name: id }));
        }
        if let Some(warning) = service.definition().txt_warning() {
            reader.warnings.push(format!("service {id}: {warning}"));
        }
        services.insert(id, Arc::new(service));
    }
    Ok(services)
}

/// The table's name is the default for both `name` and `id`.
fn parse_service(table: &Table<'_>) -> Result<Service, ConfigError> {
    let mut name = table.name;
    let mut fields = Vec::new();
    for entry in table.entries.iter().filter(|entry| !entry.is_placeholder()) {
        let key = entry.key.to_ascii_lowercase();
        if key == "name" {
            name = &entry.text;
        } else if KEYS.contains(&key.as_str()) {
            fields.push((key, field_value(entry)));
        } else {
            return Err(unknown_key(table, entry));
        }
    }

    if table.entry("id").is_none() {
        fields.push(("id".to_owned(), input::unquote(table.name).into()));
    }

    Service::configured(name, &fields).map_err(|error| {
        let entry = error.key().and_then(|key| table.entry(key));
        table.error_at(entry, error)
    })
}

fn field_value(entry: &FileEntry) -> Value {
    match &entry.collection {
        Some(collection) => collection.to_json(),
        None => entry.text.as_str().into(),
    }
}

fn unknown_key(table: &Table<'_>, entry: &FileEntry) -> ConfigError {
    let hint = match table.hint(&entry.key, &KEYS) {
        Hint::None => Hint::ValidKeys(&KEYS),
        hint => hint,
    };
    table.error_at(Some(entry), ServiceSettingError::UnknownKey { key: entry.key.clone(), hint })
}
