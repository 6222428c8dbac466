//! `solder login`, which stores an access token in the user's home directory.
//!
//! An access token is a URL, `https://HOST/access/NAME#SECRET.PIN`, with which a remote client uses
//! a cluster. The pin identifies the cluster's certificate authority (CA).

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use solder_base::tls::{Clock, ServerTlsSettings};
use solder_peer::{HttpsIdentity, TlsIdentity};
use tempfile::TempDir;
use test_support::fault::Network;
use test_support::{Cli, golden, wait};

use super::{create_guest_token, secret_of, start_kitchen_board};

#[test]
#[ignore = "slow"]
fn json_output_includes_a_bearer_token() {
    let server = start_kitchen_board();
    let url = create_guest_token(&server);
    let home = TempDir::new().unwrap();

    let result = server.cli().env("HOME", home.path()).json(["login", &url]);

    assert_eq!(result["token"], format!("guest.{}", secret_of(&url)));
}

/// A board that was removed or stolen can still present a certificate from the cluster's CA. So a
/// login also remembers the public keys of the current members.
#[test]
#[ignore = "needs root"]
fn does_not_send_the_secret_to_a_removed_board() {
    // A login connects to the board's published address, which is not on loopback.
    let _network = Network::create(0);
    let server = start_kitchen_board();
    let url = create_guest_token(&server);
    let home = TempDir::new().unwrap();
    let laptop = Cli::new().env("HOME", home.path());

    laptop.clone().stdin(&url).ok("login");
    let login_file = home.path().join(".config/solder/login.toml");
    // An ordinary command after the login stores the keys, so keep running one.
    wait::until("the login has stored the members' keys", || {
        laptop.ok("get a");
        fs::read_to_string(&login_file).unwrap().contains("keys")
    });

    let removed = RemovedMember::start(&server.data_dir());
    let other = RemovedMember::start(&server.data_dir());
    let endpoints = format!("https://{},https://{}", removed.address, other.address);
    let stderr = laptop.fails(format!("--endpoints {endpoints} get a"));

    golden::assert_message("unknown key", &stderr);
    assert_eq!(removed.request_count.load(Ordering::Relaxed), 0);
    laptop.ok("put a 1");
}

/// A TLS listener with a certificate from the cluster's CA, for a key that no member has.
struct RemovedMember {
    address: SocketAddr,
    /// The number of clients that completed the handshake and sent data.
    request_count: Arc<AtomicUsize>,
}

impl RemovedMember {
    fn start(data_dir: &Path) -> RemovedMember {
        let config = tls_config_with_new_key(data_dir);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let request_count = Arc::new(AtomicUsize::new(0));

        let counter = request_count.clone();
        thread::spawn(move || {
            while let Ok((socket, _)) = listener.accept() {
                let connection = ServerConnection::new(config.clone()).unwrap();
                let mut stream = StreamOwned::new(connection, socket);
                if let Ok(1..) = stream.read(&mut [0; 64]) {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        RemovedMember { address, request_count }
    }
}

/// Generates an HTTPS key, and certifies it with a copy of the CA in `data_dir`.
fn tls_config_with_new_key(data_dir: &Path) -> Arc<ServerConfig> {
    let dir = TempDir::new().unwrap();
    for name in ["ca.crt", "ca.key", "member.key", "member.crt"] {
        fs::copy(data_dir.join("tls").join(name), dir.path().join(name)).unwrap();
    }
    let issuer = TlsIdentity::open(dir.path()).unwrap().unwrap();
    let mut https = HttpsIdentity::open(dir.path()).unwrap();

    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let request = https.request(vec!["localhost".into(), "127.0.0.1".into()], now_s);
    let certificate = issuer.issue_https_certificate(&request).unwrap();
    https.install_certificate(&certificate).unwrap();

    let (chain, key) = https.chain_and_key().unwrap();
    let settings = ServerTlsSettings {
        chain,
        key,
        // The listener does not ask for client certificates.
        client_authorities: Vec::new(),
        policy: Default::default(),
    };
    settings.config(Clock(SystemTime::now)).unwrap()
}
