//! Parses the definition of a service from the key-value pairs in the config file or in a request.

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
    Tcp(Endpoint),
    Http(Endpoint, String),
    /// This systemd unit must be active.
    Unit(String),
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
        let port = get(pairs, "port", port)?.unwrap_or_default();
        let program = get(pairs, "check-command", |text| {
            if is_trusted {
                Ok(Program::parse(text, timeout)?)
            } else {
                Err(ServiceValueError::UntrustedProgram)
            }
        })?;
        let check = get(pairs, "check", |text| HealthCheck::parse(text, port))?;
        // Without either key, a service with a TCP port gets a check of that port, and any other
        // service gets none.
        let check = match (check, program) {
            (Some(_), Some(_)) => return Err(DefinitionError::TwoChecks),
            (None, Some(program)) => HealthCheck::Program(program),
            (Some(check), None) => check,
            (None, None) if udp || port == 0 => HealthCheck::Off,
            (None, None) => HealthCheck::Port,
        };
        let parse_u16 = |text: &str| Ok(input::parse_integer(text, 0..=65_535)? as u16);
        let parse_tags =
            |text: &str| input::split_commas(text).map(|tag| Ok(validate_name(tag)?)).collect();
        let instance = Instance {
            addresses: get(pairs, "address", address)?.into_iter().collect(),
            tags: get(pairs, "tags", parse_tags)?.unwrap_or_default(),
            weight: get(pairs, "weight", parse_u16)?.unwrap_or(DEFAULT_WEIGHT),
            meta: get(pairs, "meta", meta)?.unwrap_or_default(),
            port,
            udp,
            web: matches!(check, HealthCheck::Http(..)) && !udp,
            ..Instance::default()
        };
        let failures = get(pairs, "failures", |text| Ok(input::parse_integer(text, 1..=1000)?))?;
        let failures = failures.map_or(DEFAULT_FAILURES, |count| count as u32);
        let is_temporary = get(pairs, "temporary", parse_bool)?.unwrap_or_default();
        Ok(Service { instance, check, interval, timeout, failures, is_temporary, is_trusted })
    }
}

/// Parses the value of `key`, if the definition has one.
fn get<T>(
    pairs: &BTreeMap<String, String>,
    key: &'static str,
    read: impl Fn(&str) -> Result<T, ServiceValueError>,
) -> Result<Option<T>, DefinitionError> {
    let value = pairs.get(key).map(|text| read(text)).transpose();
    value.map_err(|source| DefinitionError::InvalidValue { key, source })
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
        if text.starts_with('/') && port == 0 {
            return Err(ServiceValueError::PathWithoutPort { path: text.into() });
        }
        if text.starts_with('/') {
            return Self::parse_http(&format!("http://localhost:{port}{text}"), port);
        }
        if lower.starts_with("unit:") || lower.ends_with(".service") {
            let unit = if lower.starts_with("unit:") { &text["unit:".len()..] } else { text };
            return unit_name(unit).map(HealthCheck::Unit);
        }
        let invalid = || ServiceValueError::InvalidCheck { text: text.into() };
        if let Some(target) = lower.strip_prefix("tcp:") {
            return parse_tcp(target.trim_start_matches('/')).ok_or_else(invalid);
        }
        if lower.starts_with("http://") || lower.starts_with("https://") {
            return Self::parse_http(text, port);
        }
        match text.split_once('/') {
            _ if text.contains("://") => Err(invalid()),
            // A URL without its scheme.
            Some((target, _))
                if target.contains([':', '.']) || target.eq_ignore_ascii_case("localhost") =>
            {
                Self::parse_http(&format!("http://{text}"), port)
            }
            Some(_) => Err(invalid()),
            None => parse_tcp(text).ok_or_else(invalid),
        }
    }

    /// Parses the URL of an HTTP check. A URL without a port uses its scheme's default port.
    fn parse_http(url: &str, own_port: u16) -> Result<HealthCheck, ServiceValueError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        if path.chars().any(|c| c.is_control() || c.is_whitespace() || !c.is_ascii()) {
            return Err(ServiceValueError::InvalidPath { path: path.into() });
        }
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
fn port(text: &str) -> Result<u16, ServiceValueError> {
    let text = input::unquote(text);
    Ok(input::parse_integer(text.strip_prefix(':').unwrap_or(text), 1..=65_535)? as u16)
}

/// Parses the target of a TCP check, such as `localhost:5432`. A bare port means this board. The
/// port is required, because `Endpoint` would otherwise default to Solder's own port.
fn parse_tcp(target: &str) -> Option<HealthCheck> {
    let target = port(target).map_or(target.to_owned(), |port| format!("localhost:{port}"));
    let (_, port) = target.rsplit_once(':')?;
    self::port(port).ok().and(target.parse().ok()).map(HealthCheck::Tcp)
}

fn unit_name(text: &str) -> Result<String, ServiceValueError> {
    let text = text.trim();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    match text.is_empty() || !text.chars().all(is_plain) {
        true => Err(ServiceValueError::InvalidUnit { text: text.into() }),
        false if text.contains('.') => Ok(text.to_owned()),
        false => Ok(format!("{text}.service")),
    }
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

fn address(text: &str) -> Result<IpAddr, ServiceValueError> {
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
fn meta(text: &str) -> Result<BTreeMap<String, String>, ServiceValueError> {
    let pair = |pair: &str| match pair.split_once('=') {
        None => Err(ServiceValueError::InvalidPair { text: pair.into() }),
        Some((key, _)) if pair.len() > META_BYTES_MAX => {
            Err(ServiceValueError::PairTooLong { key: key.into() })
        }
        Some((key, value)) => {
            Ok((input::unquote(key).to_owned(), input::unquote(value).to_owned()))
        }
    };
    let text = input::unquote(text);
    // Split at commas outside quotes. A quote opens only directly after `=`.
    let mut quote = None;
    let mut previous = ' ';
    let pairs = text.split(|char| {
        match quote {
            // Not the apostrophe in `Ann's`.
            None if previous == '=' && ['"', '\''].contains(&char) => quote = Some(char),
            Some(open) if open == char => quote = None,
            _ => {}
        }
        previous = char;
        char == ',' && quote.is_none()
    });
    pairs.map(str::trim).filter(|pair| !pair.is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split(';').filter(|pair| !pair.is_empty());
        pairs
            .map(|pair| pair.split_once('=').expect("KEY=VALUE"))
            .map(|(a, b)| (a.into(), b.into()))
            .collect()
    }

    fn read(text: &str) -> Result<Service, DefinitionError> {
        Service::parse(&pairs(text), true)
    }

    #[test]
    fn a_whole_description() {
        let text = "port=:8080;tags=V2, blue;weight=3;meta=path=/shop,x=1;interval=30;timeout=2s;failures=3;address=10.0.0.7";
        let service = read(text).expect("right");
        let instance = &service.instance;
        assert_eq!(
            (instance.port, instance.tags.join("+"), instance.weight),
            (8080, "v2+blue".into(), 3)
        );
        assert_eq!(instance.meta["path"], "/shop");
        let quoted = meta("path=\"/shop\", text='a, b', owner=Ann's, x=\"\"").expect("pairs");
        let quoted: Vec<String> =
            quoted.iter().map(|(key, value)| format!("{key}:{value}")).collect();
        assert_eq!(quoted, ["owner:Ann's", "path:/shop", "text:a, b", "x:"]);
        assert_eq!(
            (service.interval.as_secs(), service.timeout.as_secs(), service.failures),
            (30, 2, 3)
        );
        let address = "10.0.0.7".parse().expect("an address");
        assert_eq!((&service.check, &instance.addresses), (&HealthCheck::Port, &vec![address]));
        assert_eq!(read("").expect("nothing is needed").check, HealthCheck::Off);
        assert_eq!(read("port=53;udp=yes").expect("right").check, HealthCheck::Off);
    }

    #[test]
    fn checks() {
        let check = |text: &str| match read(&format!("port=8080;check={text}"))
            .map(|service| service.check)
        {
            Ok(HealthCheck::Http(endpoint, path)) => format!("{endpoint} {path}"),
            Ok(HealthCheck::Tcp(endpoint)) => format!("tcp {endpoint}"),
            other => format!("{other:?}"),
        };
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
            assert_eq!(check(text), expected, "{text}");
        }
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
            let error = read(&format!("port=8080;check={text}")).expect_err(text);
            assert_eq!(error.key(), Some("check"), "{text}: {error}");
        }
        assert!(read("check=/health").is_err_and(|error| error.to_string().contains("no port")));
    }

    #[test]
    fn what_is_wrong() {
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
            let error = read(text).expect_err(text).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        let by_request = Service::parse(&pairs("check-command=/bin/x"), false)
            .expect_err("no program by request");
        assert!(
            by_request.to_string().contains("only be set in the board's config file"),
            "{by_request:?}"
        );
    }
}
