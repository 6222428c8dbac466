//! A server on a port of its own, and a client that exposes every byte.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, RwLock, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use smol::LocalExecutor;
use solder_base::tls::{FIXED_CLOCK, ServerTlsSettings};
use solder_base::types::{Command, LeaseId, PutRequest};
use solder_edge::services;
use solder_node::board::Options;
use solder_node::member::Member;
use solder_node::startup;
use solder_server::api::{self, Api};
use solder_server::http::{self, Listener};
use tempfile::TempDir;
use test_support::http::{Connection, Response};

/// Longer than any step here takes, but short enough for a test that hangs.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) const INVITATION: &str = "/_solder/join/0123456789abcdef";
pub(crate) const INVITATION_LEASE: LeaseId = LeaseId(77);

pub(crate) struct Server {
    address: SocketAddr,
    /// Dropping this stops the server.
    stop: Option<smol::channel::Sender<()>>,
    thread: Option<JoinHandle<()>>,
    _dir: TempDir,
}

impl Server {
    pub(crate) fn start() -> Server {
        Server::with(api::Options::default())
    }

    pub(crate) fn with(options: api::Options) -> Server {
        Server::begin(options, false, None, http::Limits::default())
    }

    /// A server that clients can also use by https.
    pub(crate) fn secured() -> Server {
        Server::secured_for(api::Options::default(), Vec::new())
    }

    /// The same; clients of https must show a certificate of these.
    pub(crate) fn secured_for(
        options: api::Options,
        client_authorities: Vec<CertificateDer<'static>>,
    ) -> Server {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        let chain = vec![params.self_signed(&key).unwrap().der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let policy =
            solder_base::tls::ClientPolicy { requires_certificate: true, ..Default::default() };
        let config = ServerTlsSettings { chain, key, client_authorities, policy }
            .config(FIXED_CLOCK)
            .unwrap();
        let certificate = Some(Arc::new(RwLock::new(Some(config))));
        Server::begin(options, false, certificate, http::Limits::default())
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// A server with one invitation.
    pub(crate) fn with_invitation() -> Server {
        Server::begin(api::Options::default(), true, None, http::Limits::default())
    }

    pub(crate) fn with_limits(limits: http::Limits) -> Server {
        Server::begin(api::Options::default(), false, None, limits)
    }

    /// Dropping it stops the server.
    pub(crate) fn take_stop(&mut self) -> Option<smol::channel::Sender<()>> {
        self.stop.take()
    }

    fn begin(
        options: api::Options,
        has_invitation: bool,
        certificate: Option<http::CertificateSlot>,
        limits: http::Limits,
    ) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let (stop, stopped) = smol::channel::bounded(1);
        let (told, tells) = mpsc::channel();
        let mut member_options = Options::new(dir.path().join("data"));
        // An administrator provides the certificate, so the board needs no CA.
        member_options.https.pin = certificate.is_some().then_some([0; 32]);
        let folder = dir.path().to_owned();
        let thread = std::thread::spawn(move || {
            let opened = startup::open(member_options).unwrap();
            let (member, engine) = opened.start(None);
            let listener = Listener::bind(([127, 0, 0, 1], 0).into(), false).unwrap();
            let address = listener.address().tcp().expect("a TCP listener");
            let executor = Rc::new(LocalExecutor::new());
            let inner = executor.clone();
            let serving = executor.spawn(async move {
                while member.read_barrier().await.is_err() {
                    smol::Timer::after(Duration::from_millis(5)).await;
                }
                if has_invitation {
                    invite(&member).await;
                }
                told.send(address).unwrap();
                let (services, requests) = services::ServicesHandle::new();
                let names = Rc::new(services::HealthyNames::default());
                let settings = services::ServiceSettings::default();
                let _services = inner.spawn(services::run(
                    solder_node::member::Cluster::new(&member),
                    settings,
                    folder,
                    requests,
                    names,
                ));
                let api = Rc::new(Api::new(member.clone(), options).with_services(services));
                api::serve_board_calls(&api);
                let catalog = api.catalog();
                let _catalog = inner.spawn(async move { catalog.follow().await });
                let _wear = inner.spawn(api::watch_wear(api.clone()));
                let until = async move {
                    let _ = stopped.recv().await;
                };
                let options = http::Options { certificate, limits, ..http::Options::default() };
                api::Frontend::Clients(api)
                    .into_server(options, inner)
                    .serve(vec![listener], until)
                    .await;
                member.stop().await;
            });
            smol::block_on(executor.run(engine)).unwrap();
            drop(serving);
        });
        let address = tells.recv_timeout(PATIENCE).unwrap();
        Server { address, stop: Some(stop), thread: Some(thread), _dir: dir }
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::open(self.address).unwrap()
    }

    /// Makes one call on a connection of its own.
    pub(crate) fn post(&self, path: &str, body: &str) -> (u16, Value) {
        let answer = self.connect().send("POST", path, &[], body.as_bytes());
        (answer.status, serde_json::from_slice(&answer.body).unwrap())
    }

    pub(crate) fn send(&self, method: &str, path: &str, headers: &[&str], body: &[u8]) -> Response {
        self.connect().send(method, path, headers, body)
    }
}

/// Stores what an invitation leaves behind: a key with a lease that clients must not see. Its
/// revision is 2.
async fn invite(member: &Member) {
    let cluster = member.header().cluster;
    let token = json!({"public": "00".repeat(32), "role": "auto", "uses": 0, "used": 0, "cluster": cluster.to_string()});
    let (key, value) = (INVITATION.as_bytes().into(), token.to_string().into_bytes().into());
    let put = PutRequest { key, value, lease: INVITATION_LEASE, ..PutRequest::default() };
    for command in [Command::LeaseGrant { id: INVITATION_LEASE, ttl_s: 1000 }, Command::Put(put)] {
        member.propose_internal(command).await.unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.stop.take());
        let ended = self.thread.take().unwrap().join();
        if !std::thread::panicking() {
            ended.unwrap();
        }
    }
}
