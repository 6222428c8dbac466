//! Manages HTTPS for clients: keeps the certificate current, and opens listeners for other machines.
//!
//! The listeners of `--listen-client-urls` accept both HTTP and HTTPS. While any access token exists, a board that
//! listens only on loopback also opens its other addresses, for HTTPS only.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{Arc, PoisonError},
    time::{Duration, SystemTime},
};

use async_io::Timer;
use futures_lite::future::or;
use rustls::ServerConfig;
use solder_base::{
    signal::within,
    tls::{self, Clock, Ends, Listening, Policy, Watched},
};
use solder_client::rpc::conditions::HTTPS_NOT_LISTENING;
use solder_node::member::{Member, addresses};

use super::until_ready;
use crate::{
    api::Api,
    config::{ClientTls, Settings},
    http::{Certificate, HttpServer, Listener},
};

/// How often to check this board's addresses, because a router may assign a new one.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// How long HTTPS stays open after the last access token has ended, so that its client learns why it is rejected.
const UNUSED_AFTER: Duration = Duration::from_secs(600);

/// How often to check the files of `--cert-file` for changes.
const READ_EVERY: Duration = Duration::from_secs(60);

/// The certificate that an administrator provides.
pub(super) struct Provided(Watched<Arc<ServerConfig>>);

impl Provided {
    /// Loads the certificate files. An error is one line that names the file and the problem.
    pub(super) fn read(files: &ClientTls, policy: Policy) -> Result<Provided, String> {
        let files = files.clone();
        let paths = [Some(&files.cert), Some(&files.key), files.trusted_ca.as_ref()];
        let paths = paths.into_iter().flatten().cloned().collect();
        let clock = Clock(SystemTime::now);
        Watched::load("certificates for clients", paths, clock, move || load(&files, policy, clock))
            .map(Provided)
    }

    /// Installs the certificate, and reloads it whenever its files change.
    async fn keep<T>(mut self, certificate: Certificate) -> T {
        loop {
            set(&certificate, Some(self.0.current()));
            self = smol::unblock(move || {
                self.0.current();
                self.0.warn_of_the_end();
                self
            })
            .await;
            Timer::after(READ_EVERY).await;
        }
    }
}

fn load(files: &ClientTls, policy: Policy, clock: Clock) -> Result<(Arc<ServerConfig>, Ends), String> {
    let chain = tls::certificates(&files.cert)?;
    let ends = tls::ends(&files.cert, &chain).min();
    let client_authorities =
        files.trusted_ca.as_deref().map(tls::certificates).transpose()?.unwrap_or_default();
    let listening = Listening { chain, key: tls::key(&files.key)?, client_authorities, policy };
    let config = listening.config(clock).map_err(|error| {
        format!("{} and {} cannot be used together: {error}", files.cert.display(), files.key.display())
    })?;
    Ok((config, ends))
}

/// Returns the SHA-256 of the certificate that clients pin: the last in the chain, which is the CA's if it is included.
pub(super) fn pin(files: &ClientTls) -> Result<[u8; 32], String> {
    let chain = tls::certificates(&files.cert)?;
    Ok(tls::sha256(chain.last().expect("a file has at least one")))
}

fn set(certificate: &Certificate, config: Option<Arc<ServerConfig>>) {
    *certificate.write().unwrap_or_else(PoisonError::into_inner) = config;
}

/// Maintains the certificate and the HTTPS listeners for as long as the member runs.
pub(super) async fn serve<T>(
    member: Member,
    server: Rc<HttpServer<Api>>,
    certificate: Certificate,
    provided: Option<Provided>,
    settings: Settings,
) -> T {
    until_ready(&member).await;
    let listening = open_addresses(&member, &server, &settings);
    match provided {
        Some(provided) => or(provided.keep(certificate), listening).await,
        None => or(certify(&member, &certificate, !settings.https_only.is_empty()), listening).await,
    }
}

/// Keeps a certificate from the cluster's CA installed while access tokens exist, or permanently if `always` is set.
async fn certify<T>(member: &Member, certificate: &Certificate, always: bool) -> T {
    loop {
        if !always {
            member.auth().until_accessible(true).await;
        }
        let unused = async { if always { std::future::pending().await } else { until_unused(member).await } };
        or(member.certificates().keep_listener_certificate(|config| set(certificate, Some(config))), unused).await;
        set(certificate, None);
    }
}

/// Keeps HTTPS listeners open on all of this board's addresses while access tokens exist.
async fn open_addresses<T>(member: &Member, server: &HttpServer<Api>, settings: &Settings) -> T {
    let mut opened: BTreeMap<IpAddr, SocketAddr> = BTreeMap::new();
    loop {
        member.auth().until_accessible(true).await;
        let keep = async {
            loop {
                open_new(member, server, settings, &mut opened);
                Timer::after(LOOK_EVERY).await;
            }
        };
        or(until_unused(member), keep).await;
        std::mem::take(&mut opened).into_values().for_each(|address| server.close(address));
        log::info!("no client has an access any more: https is closed");
    }
}

/// Returns once no access token has existed for `UNUSED_AFTER`.
async fn until_unused(member: &Member) {
    loop {
        member.auth().until_accessible(false).await;
        if within(UNUSED_AFTER, member.auth().until_accessible(true)).await.is_none() {
            return;
        }
    }
}

/// Opens listeners on this board's new addresses, and closes those on addresses that it has lost.
fn open_new(
    member: &Member,
    server: &HttpServer<Api>,
    settings: &Settings,
    opened: &mut BTreeMap<IpAddr, SocketAddr>,
) {
    let port = settings.https_port();
    let here = addresses();
    for gone in opened.keys().copied().filter(|address| !here.contains(address)).collect::<Vec<_>>() {
        opened.remove(&gone).into_iter().for_each(|address| server.close(address));
    }
    let is_open = |address: &IpAddr| {
        let is_listened = |at: &SocketAddr| at.ip().is_unspecified() || at.ip() == *address;
        opened.contains_key(address) || settings.listen_client.iter().any(is_listened)
    };
    member.health().clear(HTTPS_NOT_LISTENING);
    for address in here.iter().copied().filter(|address| !is_open(address)).collect::<Vec<_>>() {
        match Listener::bind(SocketAddr::new(address, port), true) {
            Ok(listener) => {
                log::info!("serving clients that have an access at https://{}", listener.address());
                opened.insert(address, listener.address());
                server.open(listener);
            }
            Err(error) => member
                .health().report(HTTPS_NOT_LISTENING.with(error, "free the port. Solder retries every few seconds")),
        }
    }
}
