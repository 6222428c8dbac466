//! Tests that a board publishes to an MQTT broker over TLS. The test itself acts as the broker.

use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::SystemTime;

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use solder_base::tls::{self, Clock};
use tempfile::TempDir;
use test_support::certificates::create_certificates;
use test_support::http::RESPONSE_TIMEOUT;

use super::packet::{CONNECT, Login, PUBLISH, Packet};
use super::start_board;

#[test]
#[ignore = "slow"]
fn publishes_over_tls_with_a_custom_ca() {
    let dir = TempDir::new().unwrap();
    let config = create_tls_config(dir.path());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url_flag = format!("--mqtt=mqtts://house:secret@{}", listener.local_addr().unwrap());
    let ca_flag = format!("--mqtt-ca={}", dir.path().join("trusted-ca.pem").display());
    let broker = thread::spawn(move || serve_tls_until_online(&listener, &config));

    let _cluster = start_board(&[&url_flag, &ca_flag]);

    broker.join().unwrap();
}

/// Creates a new CA and a certificate in `dir`, and returns a TLS config with that certificate.
fn create_tls_config(dir: &Path) -> Arc<ServerConfig> {
    create_certificates(dir, vec!["127.0.0.1".to_owned()]);
    let settings = tls::ServerTlsSettings {
        chain: tls::read_certificates(&dir.join("cert.pem")).unwrap(),
        key: tls::read_private_key(&dir.join("key.pem")).unwrap(),
        client_authorities: Vec::new(),
        policy: Default::default(),
    };
    settings.config(Clock(SystemTime::now)).unwrap()
}

/// Acts as a TLS broker, and returns when a board has logged in and announced that it is online.
fn serve_tls_until_online(listener: &TcpListener, config: &Arc<ServerConfig>) {
    // The board connects once to look for another publisher, and then again to publish.
    for socket in listener.incoming().take(2).flatten() {
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket);

        while let Ok(packet) = Packet::read(&mut stream) {
            if let Some(response) = packet.acknowledgement() {
                stream.write_all(&response.encode()).unwrap();
            }
            if packet.kind == CONNECT {
                let login = Login::parse(&packet);
                assert_eq!(login.user.as_deref(), Some("house"));
                assert_eq!(login.password.as_deref(), Some("secret"));
            } else if packet.kind == PUBLISH {
                let message = packet.message();
                if message.topic == "solder/bridge" && message.payload == "online" {
                    return;
                }
            }
        }
    }
    panic!("the board has not published");
}
