//! A self-signed server certificate for `localhost`, and TLS clients that accept it.

use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, RwLock};

use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, ClientConnection, ServerConfig, StreamOwned};
use solder_base::tls::{ClientPolicy, FIXED_CLOCK, ServerTlsSettings, Trust};

use crate::http::RESPONSE_TIMEOUT;

pub type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// Generates the server's certificate. The arguments control which clients the server accepts.
pub fn server_certificate(
    client_authorities: Vec<CertificateDer<'static>>,
    policy: ClientPolicy,
) -> Arc<RwLock<Option<Arc<ServerConfig>>>> {
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    let settings = ServerTlsSettings {
        chain: vec![params.self_signed(&key).unwrap().der().clone()],
        key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        client_authorities,
        policy,
    };
    // The slot has a lock so that another thread can replace the certificate, and `None` would turn
    // TLS off. `FIXED_CLOCK` always returns the Unix epoch, so no certificate expires.
    Arc::new(RwLock::new(Some(settings.config(FIXED_CLOCK).unwrap())))
}

/// Connects without a client certificate. The handshake happens on the first read or write.
pub fn connect_tls(address: SocketAddr) -> TlsStream {
    connect_tls_with(address, Trust::Any.config(None).unwrap())
}

pub fn connect_tls_with(address: SocketAddr, config: ClientConfig) -> TlsStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
    socket.set_write_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
    StreamOwned::new(client_session(config), socket)
}

pub fn client_session(config: ClientConfig) -> ClientConnection {
    ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap()
}
