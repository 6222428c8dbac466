//! Parses the definition of a service from the key-value pairs in the config file or in a request.
//!
//! A definition says what to publish (`port`, `tags` and so on), and how to check the service's
//! health (`check`, `interval` and so on). All values are strings, and every key is optional. A
//! definition from the config file is *trusted*: only its check may run a program or connect to
//! another machine.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use solder_base::input::{self, DurationError, IntegerError};
use solder_client::client::Endpoint;

use super::instance::{DEFAULT_WEIGHT, Instance};
use super::names::{NameError, validate_name};
use crate::programs::{ParseProgramError, Program};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_FAILURES: u32 = 2;

/// More frequent checks would use too much of a small board's CPU time.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

/// The highest value of `failures`.
const FAILURES_MAX: u32 = 1000;

/// The maximum length of one `meta` pair. Longer data belongs in its own key.
const META_BYTES_MAX: usize = 200;

/// All keys that a service can have.
pub const KEYS: [&str; 12] = [
    "port",
    "udp",
    "address",
    "tags",
    "weight",
    "meta",
    "check",
    "check-command",
    "interval",
    "timeout",
    "failures",
    "temporary",
];

/// This board's settings for service discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceSettings {
    pub services: BTreeMap<String, Service>,
    /// The socket of the unit that runs programs. `None`: they are children of this process.
    pub command_socket: Option<PathBuf>,
    /// The addresses on which the DNS server listens.
    pub dns: Vec<SocketAddr>,
    /// `dns` is the default address. If another program already listens there, this board serves no
    /// DNS.
    pub dns_is_optional: bool,
    /// Healthy services are published as `web.local`.
    pub mdns_enabled: bool,
}

/// A service of this board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The instance to publish while the service is healthy. If it has no address, this board's
    /// addresses are used.
    pub instance: Instance,
    pub check: HealthCheck,
    pub interval: Duration,
    pub timeout: Duration,
    /// The number of consecutive failed checks after which the service is unhealthy.
    pub failures: u32,
    /// The service is not saved, so it does not survive a restart.
    pub is_temporary: bool,
    /// The service is defined in the board's config file, so its check may connect to any address.
    pub is_trusted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthCheck {
    /// No check: the service always counts as healthy.
    Off,
    /// The service's own port must accept TCP connections.
    Port,
    /// This host and port must accept TCP connections.
    Tcp(Endpoint),
    /// A GET request for this path must return success or a redirect.
    Http(Endpoint, String),
    /// This systemd unit must be active.
    Unit(String),
    /// This program must exit successfully.
    Program(Program),
    /// The service must send a heartbeat at least once per interval.
    Heartbeat,
}

/// An error in a service definition.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionError {
    #[error("{key}: unknown key. Valid keys are {}", KEYS.join(", "))]
    UnknownKey { key: String },
    #[error("{key}: {source}")]
    InvalidValue { key: &'static str, source: ServiceValueError },
    #[error("`check` and `check-command` cannot be used together")]
    TwoChecks,
}

impl DefinitionError {
    /// Returns the invalid key, or `None` if the error is not about a single key.
    pub fn key(&self) -> Option<&str> {
        match self {
            DefinitionError::UnknownKey { key } => Some(key),
            DefinitionError::InvalidValue { key, .. } => Some(key),
            DefinitionError::TwoChecks => None,
        }
    }
}

/// What is wrong with one value of a service definition.
#[derive(Debug, thiserror::Error)]
pub enum ServiceValueError {
    #[error(transparent)]
    Integer(#[from] IntegerError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Tag(#[from] NameError),
    #[error(transparent)]
    Program(#[from] ParseProgramError),
    #[error("{text:?} is neither true nor false")]
    NotBool { text: String },
    #[error("{text:?} is too short. The minimum is {}", input::write_duration(*min))]
    TooShort { text: String, min: Duration },
    #[error("a check program can only be set in the board's config file, under [service.NAME]")]
    UntrustedProgram,
    #[error(
        "{text:?} is not a valid check. Examples: http://localhost:8080/health, /health, tcp, \
         unit:nginx.service, heartbeat or off"
    )]
    InvalidCheck { text: String },
    #[error("the service has no port. Specify a port")]
    NoPort,
    #[error(
        "{path:?} is an HTTP path, but the service has no port. Specify a port. To run a program, \
         set `check-command` in the config file"
    )]
    PathWithoutPort { path: String },
    #[error(
        "{path:?} is not a valid URL path. Percent-encode spaces and special characters, as in %20"
    )]
    InvalidPath { path: String },
    /// The client library has rejected the host or port of a URL.
    #[error("{reason}")]
    InvalidEndpoint { reason: String },
    #[error("{text:?} is not a valid systemd unit. Example: unit:nginx.service")]
    InvalidUnit { text: String },
    #[error("{text:?} is not a valid IP address. Example: 192.168.1.20")]
    InvalidAddress { text: String },
    #[error("other machines cannot reach {address}. Omit the address to use this board's address")]
    UnreachableAddress { address: IpAddr },
    #[error("{text:?} is not a KEY=VALUE pair. Example: path=/shop")]
    InvalidPair { text: String },
    #[error("the pair {key:?} is too long. The maximum is {META_BYTES_MAX} bytes")]
    PairTooLong { key: String },
}

impl Service {
    /// Parses a service definition. `is_trusted` means that it comes from the board's config file,
    /// which is the only place that may name a check program.
    pub fn parse(
        pairs: &BTreeMap<String, String>,
        is_trusted: bool,
    ) -> Result<Service, DefinitionError> {
        if let Some(unknown) = pairs.keys().find(|key| !KEYS.contains(&key.as_str())) {
            return Err(DefinitionError::UnknownKey { key: unknown.clone() });
        }

        let duration = |key, min| get(pairs, key, |text| parse_duration(text, min));
        let interval = duration("interval", INTERVAL_MIN)?.unwrap_or(DEFAULT_INTERVAL);
        let timeout = duration("timeout", TIMEOUT_MIN)?.unwrap_or(DEFAULT_TIMEOUT);

        let udp = get(pairs, "udp", parse_bool)?.unwrap_or_default();
        let port = get(pairs, "port", parse_port)?.unwrap_or_default();
        let check = match explicit_check(pairs, port, timeout, is_trusted)? {
            Some(check) => check,
            // By default, only a service with a TCP port is checked.
            None if udp || port == 0 => HealthCheck::Off,
            None => HealthCheck::Port,
        };

        let addresses = match get(pairs, "address", parse_address)? {
            Some(address) => vec![address],
            None => Vec::new(),
        };
        let instance = Instance {
            addresses,
            tags: get(pairs, "tags", parse_tags)?.unwrap_or_default(),
            weight: get(pairs, "weight", parse_weight)?.unwrap_or(DEFAULT_WEIGHT),
            meta: get(pairs, "meta", parse_meta)?.unwrap_or_default(),
            port,
            udp,
            web: matches!(check, HealthCheck::Http(..)) && !udp,
            ..Instance::default()
        };

        let failures = get(pairs, "failures", parse_failures)?.unwrap_or(DEFAULT_FAILURES);
        let is_temporary = get(pairs, "temporary", parse_bool)?.unwrap_or_default();
        Ok(Service { instance, check, interval, timeout, failures, is_temporary, is_trusted })
    }
}

/// Parses the value of `key`, if the definition has one.
fn get<T>(
    pairs: &BTreeMap<String, String>,
    key: &'static str,
    parse: impl Fn(&str) -> Result<T, ServiceValueError>,
) -> Result<Option<T>, DefinitionError> {
    let Some(text) = pairs.get(key) else { return Ok(None) };

    match parse(text) {
        Ok(value) => Ok(Some(value)),
        Err(source) => Err(DefinitionError::InvalidValue { key, source }),
    }
}

/// Returns the check that `check` or `check-command` defines, if the definition has either key.
fn explicit_check(
    pairs: &BTreeMap<String, String>,
    port: u16,
    timeout: Duration,
    is_trusted: bool,
) -> Result<Option<HealthCheck>, DefinitionError> {
    let program = get(pairs, "check-command", |text| {
        if !is_trusted {
            return Err(ServiceValueError::UntrustedProgram);
        }
        Ok(Program::parse(text, timeout)?)
    })?;
    let check = get(pairs, "check", |text| HealthCheck::parse(text, port))?;

    match (check, program) {
        (Some(_), Some(_)) => Err(DefinitionError::TwoChecks),
        (None, Some(program)) => Ok(Some(HealthCheck::Program(program))),
        (check, None) => Ok(check),
    }
}

impl HealthCheck {
    /// Parses the value of `check`. `port` is the service's own port, or 0 if it has none.
    ///
    /// The forms are tried in this order:
    ///
    /// 1. A keyword: `off`, `heartbeat`, or `tcp`, `http` and `https` for the service's own port.
    /// 2. A path such as `/health`, which is requested at the service's own port.
    /// 3. A systemd unit: `unit:nginx` or `nginx.service`.
    /// 4. An explicit target: `tcp:HOST:PORT`, or an HTTP or HTTPS URL.
    /// 5. A target without a scheme. With a path it is an HTTP check, and without one a TCP check.
    fn parse(text: &str, port: u16) -> Result<HealthCheck, ServiceValueError> {
        let text = input::unquote(text);
        let lower = text.to_ascii_lowercase();

        match lower.as_str() {
            "off" | "none" | "no" | "false" => return Ok(HealthCheck::Off),
            "heartbeat" => return Ok(HealthCheck::Heartbeat),
            "tcp" | "port" if port > 0 => return Ok(HealthCheck::Port),
            "tcp" | "port" | "http" | "https" if port == 0 => {
                return Err(ServiceValueError::NoPort);
            }
            "http" | "https" => {
                return Self::parse_http(&format!("{lower}://localhost:{port}/"), port);
            }
            _ => {}
        }

        if text.starts_with('/') {
            if port == 0 {
                return Err(ServiceValueError::PathWithoutPort { path: text.into() });
            }
            return Self::parse_http(&format!("http://localhost:{port}{text}"), port);
        }

        if lower.starts_with("unit:") {
            return parse_unit(&text["unit:".len()..]).map(HealthCheck::Unit);
        }
        if lower.ends_with(".service") {
            return parse_unit(text).map(HealthCheck::Unit);
        }

        Self::parse_target(text, &lower, port)
    }

    /// Parses a check that names its target, with or without a scheme. `lower` is `text` in lower
    /// case.
    fn parse_target(text: &str, lower: &str, port: u16) -> Result<HealthCheck, ServiceValueError> {
        let invalid = || ServiceValueError::InvalidCheck { text: text.into() };

        if let Some(target) = lower.strip_prefix("tcp:") {
            return parse_tcp(target.trim_start_matches('/')).ok_or_else(invalid);
        }
        if lower.starts_with("http://") || lower.starts_with("https://") {
            return Self::parse_http(text, port);
        }
        if text.contains("://") {
            return Err(invalid());
        }

        let Some((host, _path)) = text.split_once('/') else {
            return parse_tcp(text).ok_or_else(invalid);
        };
        let looks_like_host = host.contains([':', '.']) || host.eq_ignore_ascii_case("localhost");
        if !looks_like_host {
            return Err(invalid());
        }

        Self::parse_http(&format!("http://{text}"), port)
    }

    /// Parses the URL of an HTTP check. A URL without a port uses its scheme's default port.
    fn parse_http(url: &str, own_port: u16) -> Result<HealthCheck, ServiceValueError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        if path.chars().any(|c| c.is_control() || c.is_whitespace() || !c.is_ascii()) {
            return Err(ServiceValueError::InvalidPath { path: path.into() });
        }

        // A colon before `]` belongs to an IPv6 address, as in `[::1]`.
        let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| !port.contains(']'));
        let default_port = if scheme.eq_ignore_ascii_case("https") { ":443" } else { ":80" };
        let port = if has_port { "" } else { default_port };
        let endpoint: Endpoint = format!("{scheme}://{authority}{port}")
            .parse()
            .map_err(|reason| ServiceValueError::InvalidEndpoint { reason })?;
        if own_port == 0 && authority.ends_with(":0") {
            return Err(ServiceValueError::NoPort);
        }

        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(HealthCheck::Http(endpoint, path))
    }
}

/// Parses a port, written as `8080` or `:8080`.
fn parse_port(text: &str) -> Result<u16, ServiceValueError> {
    let text = input::unquote(text);
    let digits = text.strip_prefix(':').unwrap_or(text);
    Ok(input::parse_integer(digits, 1..=u16::MAX.into())? as u16)
}

fn parse_weight(text: &str) -> Result<u16, ServiceValueError> {
    Ok(input::parse_integer(text, 0..=u16::MAX.into())? as u16)
}

fn parse_failures(text: &str) -> Result<u32, ServiceValueError> {
    Ok(input::parse_integer(text, 1..=FAILURES_MAX.into())? as u32)
}

fn parse_tags(text: &str) -> Result<Vec<String>, ServiceValueError> {
    let mut tags = Vec::new();
    for tag in input::split_commas(text) {
        tags.push(validate_name(tag)?);
    }
    Ok(tags)
}

/// Parses the target of a TCP check, such as `localhost:5432`. A bare port means this board. The
/// port is required, because `Endpoint` would otherwise default to Solder's own port.
fn parse_tcp(target: &str) -> Option<HealthCheck> {
    let target = match parse_port(target) {
        Ok(port) => format!("localhost:{port}"),
        Err(_) => target.to_owned(),
    };

    let (_, port) = target.rsplit_once(':')?;
    parse_port(port).ok()?;

    let endpoint = target.parse().ok()?;
    Some(HealthCheck::Tcp(endpoint))
}

/// Parses the name of a systemd unit. A name without a suffix means a service.
fn parse_unit(text: &str) -> Result<String, ServiceValueError> {
    let text = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(ServiceValueError::InvalidUnit { text: text.into() });
    }

    if text.contains('.') { Ok(text.to_owned()) } else { Ok(format!("{text}.service")) }
}

fn parse_bool(text: &str) -> Result<bool, ServiceValueError> {
    input::parse_bool(text).ok_or_else(|| ServiceValueError::NotBool { text: text.into() })
}

fn parse_duration(text: &str, min: Duration) -> Result<Duration, ServiceValueError> {
    let duration = input::parse_duration(text, input::SECOND)?;
    if duration < min {
        return Err(ServiceValueError::TooShort { text: text.into(), min });
    }

    Ok(duration)
}

fn parse_address(text: &str) -> Result<IpAddr, ServiceValueError> {
    let text = input::unquote(text);
    let address: IpAddr =
        text.parse().map_err(|_| ServiceValueError::InvalidAddress { text: text.into() })?;

    if address.is_loopback() || address.is_unspecified() {
        Err(ServiceValueError::UnreachableAddress { address })
    } else {
        Ok(address)
    }
}

/// Parses the value of `meta`, such as `path=/shop, version="2", owner="Ann, Bob"`.
fn parse_meta(text: &str) -> Result<BTreeMap<String, String>, ServiceValueError> {
    let mut meta = BTreeMap::new();
    for pair in split_pairs(input::unquote(text)) {
        let pair = pair.trim();
        if pair.is_empty() {
            continue;
        }

        let Some((key, value)) = pair.split_once('=') else {
            return Err(ServiceValueError::InvalidPair { text: pair.into() });
        };
        if pair.len() > META_BYTES_MAX {
            return Err(ServiceValueError::PairTooLong { key: key.into() });
        }

        meta.insert(input::unquote(key).to_owned(), input::unquote(value).to_owned());
    }

    Ok(meta)
}

/// Splits `KEY=VALUE` pairs at the commas outside quotes.
fn split_pairs(text: &str) -> impl Iterator<Item = &str> {
    let mut open_quote = None;
    let mut previous = ' ';

    text.split(move |current: char| {
        match open_quote {
            // A quote opens only directly after `=`, unlike the apostrophe in `Ann's`.
            None if previous == '=' && matches!(current, '"' | '\'') => open_quote = Some(current),
            Some(quote) if quote == current => open_quote = None,
            _ => {}
        }
        previous = current;

        current == ',' && open_quote.is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits a definition that is written as `KEY=VALUE;KEY=VALUE`.
    fn pairs(text: &str) -> BTreeMap<String, String> {
        let mut pairs = BTreeMap::new();
        for pair in text.split_terminator(';') {
            let (key, value) = pair.split_once('=').expect("KEY=VALUE");
            pairs.insert(key.to_owned(), value.to_owned());
        }
        pairs
    }

    fn parse(text: &str) -> Result<Service, DefinitionError> {
        Service::parse(&pairs(text), true)
    }

    /// Parses the check of a service with the port 8080, and describes the result.
    fn describe_check(text: &str) -> String {
        let service = parse(&format!("port=8080;check={text}"));

        match service.map(|service| service.check) {
            Ok(HealthCheck::Http(endpoint, path)) => format!("{endpoint} {path}"),
            Ok(HealthCheck::Tcp(endpoint)) => format!("tcp {endpoint}"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn parses_a_complete_definition() {
        let text = "port=:8080;tags=V2, blue;weight=3;meta=path=/shop,x=1;interval=30;timeout=2s;\
                    failures=3;address=10.0.0.7";

        let service = parse(text).expect("a valid definition");

        assert_eq!(service.instance.addresses, [IpAddr::from([10, 0, 0, 7])]);
        assert_eq!(service.instance.port, 8080);
        assert_eq!(service.instance.tags, ["v2", "blue"]);
        assert_eq!(service.instance.weight, 3);
        assert_eq!(service.instance.meta["path"], "/shop");
        assert_eq!(service.check, HealthCheck::Port);
        assert_eq!(service.interval.as_secs(), 30);
        assert_eq!(service.timeout.as_secs(), 2);
        assert_eq!(service.failures, 3);
    }

    #[test]
    fn meta_values_may_be_quoted() {
        let meta = parse_meta("path=\"/shop\", text='a, b', owner=Ann's, x=\"\"").expect("pairs");

        let pairs: Vec<String> = meta.iter().map(|(key, value)| format!("{key}:{value}")).collect();
        assert_eq!(pairs, ["owner:Ann's", "path:/shop", "text:a, b", "x:"]);
    }

    #[test]
    fn services_without_a_tcp_port_have_no_default_check() {
        assert_eq!(parse("").expect("all keys are optional").check, HealthCheck::Off);
        assert_eq!(parse("port=53;udp=yes").expect("a valid definition").check, HealthCheck::Off);
    }

    #[test]
    fn parses_every_form_of_check() {
        for (text, expected) in [
            ("http://localhost:8080/health", "http://localhost:8080 /health"),
            ("http://localhost/health?x=1", "http://localhost:80 /health?x=1"),
            ("HTTPS://[::1]", "HTTPS://[::1]:443 /"),
            ("/health", "http://localhost:8080 /health"),
            ("http", "http://localhost:8080 /"),
            ("tcp", "Ok(Port)"),
            ("tcp://localhost:99", "tcp localhost:99"),
            ("localhost:99", "tcp localhost:99"),
            ("Heartbeat", "Ok(Heartbeat)"),
            ("off", "Ok(Off)"),
            ("unit:nginx", "Ok(Unit(\"nginx.service\"))"),
            ("UNIT:Nginx", "Ok(Unit(\"Nginx.service\"))"),
            (":99", "tcp localhost:99"),
            ("99", "tcp localhost:99"),
            ("tcp:99", "tcp localhost:99"),
            ("TCP:localhost:99", "tcp localhost:99"),
            ("localhost:99/health", "http://localhost:99 /health"),
            ("localhost/health", "http://localhost:80 /health"),
            ("getty@tty1.service", "Ok(Unit(\"getty@tty1.service\"))"),
        ] {
            assert_eq!(describe_check(text), expected, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_checks() {
        for text in [
            "",
            "perhaps",
            "unit:",
            "unit:a b",
            "ftp://x",
            "http://a b/",
            "http://localhost/ü",
            "health/x",
            "tcp:",
            "tcp://localhost",
            "localhost",
            "[::1]",
            "99999",
            "localhost:99/a b",
        ] {
            let error = parse(&format!("port=8080;check={text}")).expect_err(text);
            assert_eq!(error.key(), Some("check"), "{text}: {error}");
        }

        assert!(parse("check=/health").is_err_and(|error| error.to_string().contains("no port")));
    }

    #[test]
    fn errors_name_the_key_and_the_problem() {
        for (text, expected) in [
            ("prot=80", "prot: unknown key. Valid keys are port, udp"),
            ("port=0", "port: 0 is too small"),
            ("address=127.0.0.1", "address: other machines cannot reach"),
            ("tags=a b", "tags: \"a b\" is not a valid name"),
            ("meta=x", "meta: \"x\" is not a KEY=VALUE pair"),
            ("check-command=x", "check-command: \"x\" has no directory"),
            ("check-command=/bin/x;check=off", "`check` and `check-command` cannot"),
            ("interval=0", "interval: \"0\" is too short. The minimum is 1s"),
            ("interval=1ms", "interval: \"1ms\" is too short. The minimum is 1s"),
            ("timeout=0", "timeout: \"0\" is too short"),
            ("check=/usr/local/bin/check", "check: \"/usr/local/bin/check\" is an HTTP path, but"),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn untrusted_definitions_cannot_name_a_program() {
        let error = Service::parse(&pairs("check-command=/bin/x"), false).unwrap_err();

        assert!(error.to_string().contains("only be set in the board's config file"), "{error:?}");
    }
}
