//! Runs one health check of a service: a TCP connection, an HTTP request, a query about a systemd
//! unit, or a program. `agent` decides when checks run, and `health` interprets their results.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use async_io::Async;
use solder_base::dbus::{self, Body, Bus, Method};
use solder_base::signal::within;
use solder_base::system::is_own_address;
use solder_base::tls::Trust;
use solder_client::client::{Endpoint, Security, ask_status};

use super::settings::{HealthCheck, Service};
use crate::programs::{ProgramError, ProgramRunner};

const SYSTEMD: &str = "org.freedesktop.systemd1";
const NO_SUCH_UNIT: &str = "org.freedesktop.systemd1.NoSuchUnit";

/// Why a service has failed its check. The text is published with the service.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("no heartbeat for {interval:?}")]
    NoHeartbeat { interval: Duration },
    #[error(
        "{target} is not on this board, and only the config file can define a check of another \
         machine. Define the service there, or use the check 'off'"
    )]
    OtherMachine { target: String },
    #[error("{target}: {source}")]
    Resolve { target: String, source: io::Error },
    #[error("{target}: {source}")]
    Connect { target: String, source: ConnectError },
    #[error(
        "the service listens only on 127.0.0.1, not on {address}. Configure it to listen on all \
         addresses"
    )]
    LoopbackOnly { address: SocketAddr },
    /// The client library cannot set up TLS.
    #[error("{reason}")]
    Tls { reason: String },
    /// The client library has received no HTTP response.
    #[error("{url}: {reason}")]
    Http { url: String, reason: String },
    #[error("{url} returned status {status}")]
    HttpStatus { url: String, status: u16 },
    #[error("{unit} is {state}. See `systemctl status {unit}`")]
    UnitInactive { unit: String, state: String },
    #[error("cannot query systemd about {unit}: {source}")]
    SystemdUnreachable { unit: String, source: io::Error },
    #[error("systemd returned an error for {unit}: {text}")]
    SystemdFailed { unit: String, text: String },
    #[error("no response within {0:?}")]
    SystemdTimedOut(Duration),
    #[error(transparent)]
    Program(#[from] ProgramError),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("the host name has no address")]
    NoAddress,
    #[error("{0}")]
    Failed(io::ErrorKind),
    #[error("no response within {0:?}")]
    TimedOut(Duration),
}

/// Runs one check. `own_ip` is the address at which other machines reach this board, and `runner`
/// runs check programs. The caller tracks heartbeats itself, so a heartbeat check always passes
/// here.
pub(super) async fn check(
    name: String,
    service: Service,
    own_ip: Option<IpAddr>,
    runner: ProgramRunner,
) -> Result<(), CheckError> {
    let timeout = service.timeout;
    match &service.check {
        HealthCheck::Off | HealthCheck::Heartbeat => Ok(()),
        HealthCheck::Port => match service.instance.socket_addr() {
            Some(address) if !may_reach(&service, address) => {
                Err(CheckError::OtherMachine { target: address.to_string() })
            }
            Some(address) => check_port(Some(address.ip()), service.instance.port, timeout).await,
            None => check_port(own_ip, service.instance.port, timeout).await,
        },
        HealthCheck::Tcp(endpoint) => {
            let addresses = allowed_addresses(endpoint, &service).await?;
            connect(&addresses, timeout)
                .await
                .map_err(|source| CheckError::Connect { target: endpoint.to_string(), source })
        }
        HealthCheck::Http(endpoint, path) => {
            let addresses = allowed_addresses(endpoint, &service).await?;
            check_http(endpoint.clone().at(addresses), path, timeout).await
        }
        HealthCheck::Unit(unit) => check_unit(unit, timeout).await,
        HealthCheck::Program(program) => Ok(runner.check_service(&name, program).await?),
    }
}

/// Tries the addresses in order until one accepts a TCP connection.
async fn connect(addresses: &[SocketAddr], timeout: Duration) -> Result<(), ConnectError> {
    let connected = async {
        let mut last_error = ConnectError::NoAddress;
        for address in addresses {
            match Async::<TcpStream>::connect(*address).await {
                Ok(_) => return Ok(()),
                Err(error) => last_error = ConnectError::Failed(error.kind()),
            }
        }
        Err(last_error)
    };

    within(timeout, connected).await.ok_or(ConnectError::TimedOut(timeout))?
}

/// Connects to the port at the address that other machines would use, to catch services that only
/// listen on localhost.
async fn check_port(
    own_ip: Option<IpAddr>,
    port: u16,
    timeout: Duration,
) -> Result<(), CheckError> {
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let address = own_ip.map_or(loopback, |own_ip| SocketAddr::new(own_ip, port));

    let Err(error) = connect(&[address], timeout).await else { return Ok(()) };

    if address != loopback && connect(&[loopback], timeout).await.is_ok() {
        Err(CheckError::LoopbackOnly { address })
    } else {
        Err(CheckError::Connect { target: address.to_string(), source: error })
    }
}

/// Returns whether the service's check may connect to `address`. A service added by a request may
/// only check this board's own addresses, so that clients cannot use checks to scan the network. A
/// service from the config file (`is_trusted`) may check any address.
fn may_reach(service: &Service, address: SocketAddr) -> bool {
    service.is_trusted || is_own_address(address.ip())
}

/// Resolves the target of a check to the addresses that the service may probe.
async fn allowed_addresses(
    endpoint: &Endpoint,
    service: &Service,
) -> Result<Vec<SocketAddr>, CheckError> {
    let mut addresses = endpoint
        .resolve()
        .await
        .map_err(|source| CheckError::Resolve { target: endpoint.to_string(), source })?;

    addresses.retain(|address| may_reach(service, *address));
    if addresses.is_empty() {
        return Err(CheckError::OtherMachine { target: endpoint.to_string() });
    }

    Ok(addresses)
}

/// Runs an HTTP check. TLS certificates are not verified, because the target is either on this
/// board or named in its config file.
async fn check_http(
    mut endpoint: Endpoint,
    path: &str,
    timeout: Duration,
) -> Result<(), CheckError> {
    if endpoint.is_tls() {
        let security =
            Security::new(&Trust::Any, None, None).map_err(|reason| CheckError::Tls { reason })?;
        endpoint = endpoint.secured(&Arc::new(security));
    }

    match ask_status(&endpoint, path, timeout).await {
        Ok(200..400) => Ok(()),
        Ok(status) => Err(CheckError::HttpStatus { url: format!("{endpoint}{path}"), status }),
        Err(reason) => Err(CheckError::Http { url: format!("{endpoint}{path}"), reason }),
    }
}

/// Checks that a systemd unit is running.
async fn check_unit(unit: &str, timeout: Duration) -> Result<(), CheckError> {
    let Some(response) = within(timeout, unit_state(unit)).await else {
        return Err(CheckError::SystemdTimedOut(timeout));
    };

    match response {
        Ok(state) if state == "active" || state == "reloading" => Ok(()),
        Ok(state) => Err(CheckError::UnitInactive { unit: unit.into(), state }),
        Err(dbus::Error::Connection(source)) => {
            Err(CheckError::SystemdUnreachable { unit: unit.into(), source })
        }
        Err(dbus::Error::Remote { text, .. }) => {
            Err(CheckError::SystemdFailed { unit: unit.into(), text })
        }
    }
}

/// Asks systemd for the unit's state, such as `active`, `inactive` or `failed`.
async fn unit_state(unit: &str) -> Result<String, dbus::Error> {
    let mut bus = Bus::connect().await?;

    let get_unit = Method {
        service: SYSTEMD,
        path: "/org/freedesktop/systemd1",
        interface: "org.freedesktop.systemd1.Manager",
        name: "GetUnit",
    };
    let unit_path = match bus.call(get_unit, Body::default().text(unit)).await {
        Ok(reply) => reply.body().text()?,
        Err(dbus::Error::Remote { name, .. }) if name == NO_SUCH_UNIT => {
            return Ok("not started".to_owned());
        }
        Err(error) => return Err(error),
    };

    let get_property = Method::get_property(SYSTEMD, &unit_path);
    let property = Body::default().text("org.freedesktop.systemd1.Unit").text("ActiveState");
    let reply = bus.call(get_property, property).await?;
    Ok(reply.body().variant_text()?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread::{self, JoinHandle};

    use super::*;

    fn run_check(pairs: &[(&str, &str)], is_trusted: bool) -> Result<(), CheckError> {
        let pairs: BTreeMap<String, String> =
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let service = Service::parse(&pairs, is_trusted).expect("a valid definition");

        let own_ip = Some(Ipv4Addr::LOCALHOST.into());
        smol::block_on(check("web".to_owned(), service, own_ip, ProgramRunner::default()))
    }

    /// Responds to one request with this status. Returns the port, and a thread that returns the
    /// request.
    fn serve_once(status: &'static str) -> (String, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("bound").port().to_string();

        let serving = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut request = [0; 1000];
            let length = stream.read(&mut request).expect("a request");

            let reply = format!(
                "HTTP/1.1 {status}\r\nLocation: http://192.0.2.1/\r\nContent-Length: 5\r\n\r\nhello"
            );
            stream.write_all(reply.as_bytes()).expect("the client is connected");
            String::from_utf8_lossy(&request[..length]).into_owned()
        });

        (port, serving)
    }

    #[test]
    fn http_checks_accept_success_and_redirects() {
        for (status, passes) in [("200 OK", true), ("302 Found", true), ("503 Busy", false)] {
            let (port, serving) = serve_once(status);

            let result = run_check(&[("port", &port), ("check", "/health")], false);

            assert_eq!(result.is_ok(), passes, "{status}: {result:?}");
            let request = serving.join().expect("one request");
            assert!(request.starts_with("GET /health HTTP/1.1\r\nHost: localhost:"));
        }
    }

    #[test]
    fn tcp_checks_need_a_listener() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("bound").port().to_string();

        run_check(&[("port", &port)], false).unwrap();
        run_check(&[("check", &format!("127.0.0.1:{port}"))], false).unwrap();

        // A port that was closed could be another test's now. No test listens at this address.
        let closed = format!("127.0.0.7:{port}");
        let error = run_check(&[("check", &closed)], false).unwrap_err();
        assert_eq!(error.to_string(), format!("{closed}: connection refused"));
    }

    /// 192.0.2.1 is reserved for documentation, so no board has it. The test sends nothing to it.
    #[test]
    fn untrusted_services_cannot_check_other_machines() {
        for definition in [
            &[("check", "http://192.0.2.1/")][..],
            &[("check", "192.0.2.1:80")],
            &[("address", "192.0.2.1"), ("port", "80")],
        ] {
            let error = run_check(definition, false).expect_err("another machine");
            assert!(matches!(error, CheckError::OtherMachine { .. }), "{error}");
        }
    }

    #[test]
    fn program_checks_use_the_exit_status() {
        run_check(&[("check-command", "/bin/true")], true).unwrap();
        assert!(run_check(&[("check-command", "/bin/false")], true).is_err());
    }
}
