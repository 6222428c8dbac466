//! TLS: the same server, with encrypted connections beside plain ones.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::{ClientConnection, StreamOwned};
use solder_base::tls::{FIXED_CLOCK, ServerTlsSettings, Trust};
use solder_server::http::{CertificateSlot, Limits, Options};
use test_support::http::raw_header;

use super::server::{LONG, Server};

const GOOD: &[u8] = b"GET /ignore HTTP/1.1\r\nHost: localhost\r\n\r\n";

type Secure = StreamOwned<ClientConnection, TcpStream>;

fn certificate() -> CertificateSlot {
    let key = rcgen::KeyPair::generate().expect("chance");
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let chain = vec![params.self_signed(&key).expect("a certificate").der().clone()];
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let listening = ServerTlsSettings {
        chain,
        key,
        client_authorities: Vec::new(),
        policy: Default::default(),
    };
    Arc::new(RwLock::new(Some(listening.config(FIXED_CLOCK).expect("they fit"))))
}

fn server(limits: Limits) -> Server {
    Server::start(Options { limits, certificate: Some(certificate()), ..Options::default() })
}

fn session() -> ClientConnection {
    let config = Arc::new(Trust::Any.config(None).expect("nothing can be wrong"));
    ClientConnection::new(config, ServerName::try_from("localhost").expect("a name"))
        .expect("a name")
}

fn connect(server: &Server) -> Secure {
    StreamOwned::new(session(), server.connect().socket().try_clone().expect("a descriptor"))
}

/// An answer with a Content-Length: its head and its body.
fn answer(stream: &mut Secure) -> (String, Vec<u8>) {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).expect("a head");
        head.push(byte[0]);
    }
    let head = String::from_utf8(head).expect("text");
    let length =
        raw_header(&head, "Content-Length").map_or(0, |length| length.parse().expect("a number"));
    let mut body = vec![0; length];
    stream.read_exact(&mut body).expect("a body");
    (head, body)
}

#[test]
fn requests_and_answers_of_any_size() {
    let server = server(Limits::default());
    let mut client = connect(&server);
    // Both come in one record, so the second is there before the socket has more.
    client.write_all(&[GOOD, GOOD].concat()).expect("it reads");
    assert_eq!(
        (answer(&mut client).1, answer(&mut client).1),
        (b"ignored\n".to_vec(), b"ignored\n".to_vec())
    );
    let body: Vec<u8> =
        (0..1 << 20).map(|place: u32| place.to_le_bytes()[0] ^ place.to_le_bytes()[1]).collect();
    let head =
        format!("POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", body.len());
    client.write_all(head.as_bytes()).expect("it reads");
    client.write_all(&body).expect("it reads");
    assert!(answer(&mut client).1 == body, "it comes back as it was");
    // 16 MB do not fit into the buffers of a connection that is not read, so the server has to wait
    // in the midst of an answer.
    client
        .write_all(&b"GET /big HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(16))
        .expect("it reads");
    std::thread::sleep(Duration::from_secs(1));
    for _ in 0..16 {
        let (head, body) = answer(&mut client);
        assert!(
            head.starts_with("HTTP/1.1 200") && body == [b'x'; 1 << 20],
            "all of it comes, and once"
        );
    }
    client.write_all(GOOD).expect("it reads");
    assert_eq!(answer(&mut client).1, b"ignored\n");
    assert!(server.ask(GOOD).ends_with("ignored\n"), "plain HTTP is served beside it");
}

/// Each client sends one message more than the previous one before it reads. For some client, the
/// server's socket therefore becomes full during the last message.
#[test]
fn the_last_websocket_message_arrives_when_the_socket_was_full() {
    const BYTES: u16 = 8 << 10;
    let upgrade =
        b"GET /websocket HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
    let (length, text) = (BYTES.to_be_bytes(), [b'x'; BYTES as usize]);
    let request = [&b"\x81\xfe"[..], &length[..], &[0; 4][..], &text[..]].concat();
    let echo = [&b"\x81\x7e"[..], &length[..], &text[..]].concat();

    let server = server(Limits::default());
    let mut clients = Vec::new();
    for messages in 1..=32 {
        let mut client = connect(&server);
        // Otherwise, the kernel enlarges the buffer until all messages fit.
        rustix::net::sockopt::set_socket_recv_buffer_size(&client.sock, 32 << 10)
            .expect("a socket");
        client.write_all(upgrade).expect("the server reads");
        assert!(answer(&mut client).0.starts_with("HTTP/1.1 101"));
        client.write_all(&request.repeat(messages)).expect("the server reads");
        client.flush().expect("the server reads");
        clients.push((messages, client));
    }
    for (messages, mut client) in clients {
        let mut received = vec![0; messages * echo.len()];
        client
            .read_exact(&mut received)
            .unwrap_or_else(|error| panic!("{messages} messages: {error}"));
        assert!(received == echo.repeat(messages), "{messages} messages");
    }
}

#[test]
fn a_client_that_leaves_is_noticed() {
    let server = server(Limits::default());
    let mut client = connect(&server);
    client.write_all(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it reads");
    let mut first = [0; 1];
    client.read_exact(&mut first).expect("a head");
    client.conn.send_close_notify();
    client.conn.write_tls(&mut client.sock).expect("open");
    server.gone.recv_timeout(LONG).expect("it is noticed");
    let mut rest = String::new();
    client.read_to_string(&mut rest).expect("it ends as TLS ends");
    assert!(rest.ends_with("gone\n\r\n0\r\n\r\n"), "{rest}");
}

#[test]
fn an_address_for_https_alone() {
    let options = Options { certificate: Some(certificate()), ..Options::default() };
    let server = Server::listen(true, options);
    let refused = server.ask(GOOD);
    assert!(refused.starts_with("HTTP/1.1 400 ") && refused.contains("https://"), "{refused}");
    let mut client = connect(&server);
    client.write_all(GOOD).expect("it reads");
    assert_eq!(answer(&mut client).1, b"ignored\n");
}

/// They cost little, end in time, and hold up no other client.
#[test]
fn half_open_handshakes() {
    // The good client's handshake must also finish in this time, behind 250 others on a thread of
    // low priority.
    let server = server(Limits { head_timeout: Duration::from_secs(6), ..Limits::default() });
    let mut hello = Vec::new();
    session().write_tls(&mut hello).expect("memory");
    let mut half_open: Vec<_> = (0..500).map(|_| server.connect()).collect();
    for (place, client) in half_open.iter_mut().enumerate() {
        // Nothing, a part, all of the first message, or something else.
        match place % 4 {
            0 => {}
            1 => client.write(&hello[..hello.len() / 2]),
            2 => client.write(&hello),
            _ => client.write(b"\x16\x03\x01\x00\x05hello"),
        }
    }
    let begun = Instant::now();
    let mut client = connect(&server);
    client.write_all(GOOD).expect("it reads");
    assert_eq!(answer(&mut client).1, b"ignored\n");
    assert!(server.ask(GOOD).ends_with("ignored\n"));
    assert!(begun.elapsed() < LONG / 2, "{:?}", begun.elapsed());
    half_open.into_iter().for_each(|mut client| drop(client.read_to_end()));
}

#[test]
fn without_a_certificate_tls_is_refused() {
    let server = Server::start(Options {
        certificate: Some(CertificateSlot::default()),
        ..Options::default()
    });
    assert!(connect(&server).write_all(GOOD).is_err());
    assert!(server.ask(GOOD).ends_with("ignored\n"));
}
