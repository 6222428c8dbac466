use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread::{self, JoinHandle};

use solder_base::secret::Secret;

use super::*;
use crate::Status;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Not 127.0.0.1, so that a probe of localhost does not find the service.
const SERVICE_ADDRESS: &str = "127.0.0.9";

fn run(probe: &Probe) -> Result<(), CheckError> {
    smol::block_on(probe.run(SERVICE_ADDRESS.parse().unwrap()))
}

/// Responds to one request with this status. Returns the port, and a thread that returns the
/// request.
fn serve_once(status: &'static str) -> (u16, JoinHandle<String>) {
    let listener = TcpListener::bind((SERVICE_ADDRESS, 0)).expect("a free port");
    let port = listener.local_addr().expect("bound").port();

    let serving = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        let mut request = [0; 1000];
        let length = stream.read(&mut request).expect("a request");

        let reply =
            format!("HTTP/1.1 {status}\r\nLocation: /login\r\nContent-Length: 5\r\n\r\nhello");
        stream.write_all(reply.as_bytes()).expect("the client is connected");
        String::from_utf8_lossy(&request[..length]).into_owned()
    });

    (port, serving)
}

#[test]
fn http_checks_use_the_service_address_and_accept_redirects() {
    for (status, passes) in [("200 OK", true), ("302 Found", true), ("503 Busy", false)] {
        let (port, serving) = serve_once(status);

        let result = run(&Probe::parse("/health", None, port, TIMEOUT).unwrap());

        assert_eq!(result.is_ok(), passes, "{status}: {result:?}");
        let request = serving.join().expect("one request");
        assert!(request.starts_with("GET /health HTTP/1.1\r\nHost: localhost:"));
    }
}

#[test]
fn consuls_checks_send_their_method_and_headers() {
    let (port, serving) = serve_once("429 Too Many Requests");
    let mut probe = Probe::parse("http", None, port, TIMEOUT).unwrap();
    let mut options = CheckDefinition {
        initial: Some(Status::Critical),
        method: "POST".to_owned(),
        headers: Secret::new(vec![("host".to_owned(), "web.test".to_owned())]),
        ..CheckDefinition::default()
    };
    probe.use_consul_rules(&options).unwrap();

    assert!(matches!(run(&probe), Err(CheckError::Busy { .. })));
    let request = serving.join().expect("one request");
    assert!(request.starts_with("POST / HTTP/1.1\r\nHost: web.test\r\n"), "{request}");
    assert!(request.contains("\r\nSolder-Health-Check: 1\r\n"), "{request}");
    assert!(!request.contains("host"), "{request}");

    options.headers = Secret::new(vec![("host".to_owned(), "two\r\nlines".to_owned())]);
    assert!(probe.use_consul_rules(&options).is_err());
}

#[test]
fn tcp_checks_need_a_listener() {
    let listener = TcpListener::bind((SERVICE_ADDRESS, 0)).expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    run(&Probe::parse("tcp", None, port, TIMEOUT).unwrap()).unwrap();

    // A port that was closed could be another test's now. No test listens at this address.
    let closed = format!("127.0.0.10:{port}");
    let error = run(&Probe::parse(&closed, None, port, TIMEOUT).unwrap()).unwrap_err();
    assert_eq!(error.to_string(), format!("{closed}: connection refused"));
}

#[test]
fn program_checks_use_the_exit_status() {
    run(&Probe::parse("", Some("/bin/true"), 0, TIMEOUT).unwrap()).unwrap();
    run(&Probe::parse("", Some("/bin/false"), 0, TIMEOUT).unwrap()).unwrap_err();
}

#[test]
fn parses_every_form_of_check() {
    let own = |protocol| ProbeKind::Network(NetworkCheck { host: None, port: 8080, protocol });
    let at = |host: &str, port, protocol| {
        ProbeKind::Network(NetworkCheck { host: Some(host.to_owned()), port, protocol })
    };
    let http = |path| Protocol::Http(http::HttpCheck::get(path, false).unwrap());
    let https = |path| Protocol::Http(http::HttpCheck::get(path, true).unwrap());
    let dns = |name: &str| Protocol::Dns { name: name.to_owned() };
    let unit = |name: &str| ProbeKind::Unit(name.to_owned());

    for (text, expected) in [
        ("off", ProbeKind::Off),
        ("Heartbeat", ProbeKind::Heartbeat),
        ("/health", own(http("/health"))),
        ("http", own(http("/"))),
        ("https", own(https("/"))),
        ("tcp", own(Protocol::Tcp)),
        ("dns", own(dns("localhost"))),
        ("dns:pi.hole", own(dns("pi.hole"))),
        ("dns:53", at("dns", 53, Protocol::Tcp)),
        ("http://localhost:8080/health", at("localhost", 8080, http("/health"))),
        ("http://localhost/health?x=1", at("localhost", 80, http("/health?x=1"))),
        ("HTTPS://[::1]", at("::1", 443, https("/"))),
        ("localhost:99/health", at("localhost", 99, http("/health"))),
        ("localhost/health", at("localhost", 80, http("/health"))),
        ("unit:nginx", unit("nginx.service")),
        ("UNIT:Nginx", unit("Nginx.service")),
        ("getty@tty1.service", unit("getty@tty1.service")),
    ] {
        assert_eq!(syntax::parse(text, 8080).unwrap(), expected, "{text}");
    }

    for text in ["tcp://localhost:99", "TCP:localhost:99", "localhost:99", "tcp:99", ":99", "99"] {
        assert_eq!(syntax::parse(text, 8080).unwrap(), at("localhost", 99, Protocol::Tcp));
    }
}
