//! Obtains this board's HTTPS certificate from the cluster's CA, and renews it before it expires.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use async_io::Timer;
use rustls::ServerConfig;
use solder_base::{
    system::host_name,
    tls::{Clock, Listening},
    types::{Bytes, hex},
};
use solder_client::rpc::conditions::HTTPS_NO_CERTIFICATE;

use crate::{
    member::{
        board::addresses::{addresses, distinct},
        engine::handle::CertificateHandle,
    },
    peer::{BoardTls, ListenerRequest, ListenerTls},
};

/// How often to check the board's names and the certificate's expiry. The check sends no packets.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// The minimum interval between attempts to replace a certificate that only strict clients reject. The signing voter
/// may run version 0.1, which would issue the same kind again.
const IMPROVE_EVERY: Duration = Duration::from_secs(600);

/// The loopback names, which every certificate includes.
const HERE: [&str; 2] = ["localhost", "127.0.0.1"];

impl CertificateHandle<'_> {
    /// Keeps the HTTPS certificate up to date, and calls `use_it` with each new TLS configuration.
    pub async fn keep_listener_certificate<T>(self, mut use_it: impl FnMut(Arc<ServerConfig>)) -> T {
        let clock = Clock(SystemTime::now);
        let mut used: Option<Vec<String>> = None;
        let mut asked = None;
        let mut told = None;
        loop {
            let has_ca = self.engine.trust.borrow().as_ref().is_some_and(BoardTls::has_certificate);
            let (names, now_s) = (self.listener_names(), clock.now().as_secs());
            let found = if has_ca {
                let is_used = used.as_ref() == Some(&names);
                self.listener_certificate(names.clone(), now_s, is_used, &mut asked).await
            } else {
                Err("its cluster has no CA: `solder access new NAME` makes one for a board that no list of members names; \
                              otherwise give --cert-file and --key-file"
                    .into())
            };
            match found {
                Ok(Some(config)) => {
                    use_it(config);
                    used = Some(names);
                    self.member.health().clear(HTTPS_NO_CERTIFICATE);
                }
                Ok(None) => {}
                Err(why) => {
                    let text = format!("this board has no certificate for https: {why}");
                    if told.as_ref() != Some(&text) {
                        log::warn!("{text}");
                        told = Some(text.clone());
                    }
                    self.member.health().report(
                        HTTPS_NO_CERTIFICATE.with(
                            text,
                            "check that a voter is online, and that this board's disk is not full",
                        ),
                    );
                }
            }
            Timer::after(LOOK_EVERY).await;
        }
    }

    /// Returns the names and addresses that clients may use to reach this board.
    fn listener_names(self) -> Vec<String> {
        let host = host_name();
        let short = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
        let own = [short(&host), host.to_ascii_lowercase(), short(&self.member.name())];
        let named = own.iter().flat_map(|name| {
            if name.contains('.') { vec![name.clone()] } else { vec![name.clone(), format!("{name}.local")] }
        });
        let addresses = addresses().into_iter().map(|address| address.to_string());
        let is_valid = |name: &String| rustls::pki_types::ServerName::try_from(name.as_str()).is_ok();
        distinct(named.chain(addresses).chain(HERE.map(str::to_owned)).filter(is_valid))
    }

    /// Returns a new TLS configuration, or `None` if the one in use is still good. `asked` is the time of the last
    /// signing request.
    async fn listener_certificate(
        self,
        names: Vec<String>,
        now_s: u64,
        is_used: bool,
        asked: &mut Option<Instant>,
    ) -> Result<Option<Arc<ServerConfig>>, String> {
        let dir = self.engine.tls_dir();
        let opened = smol::unblock(move || {
            let listener = ListenerTls::open(&dir)?;
            let is_good = listener.is_good_for(&names, now_s);
            let board = BoardTls::open(&dir)?.filter(BoardTls::has_ca_key);
            Ok::<_, String>((listener, is_good, board, names))
        });
        let (mut listener, is_good, board, names) = opened.await?;
        let may_improve = asked.is_none_or(|at| at.elapsed() >= IMPROVE_EVERY);
        let is_best = is_good && (listener.names_ca() || !may_improve);
        if is_best && is_used {
            return Ok(None);
        }
        if !is_best {
            *asked = Some(Instant::now());
            match self.sign_listener(board, listener.request(names, now_s)).await {
                Ok(certificate) => {
                    listener = smol::unblock(move || listener.keep(&certificate).map(|()| listener)).await?;
                }
                Err(why) if is_good => {
                    log::debug!("the certificate for https is not replaced yet: {why}");
                    if is_used {
                        return Ok(None);
                    }
                }
                Err(why) => return Err(why),
            }
        }
        let (chain, key) = listener.shown().ok_or("it was lost")?;
        *self.engine.https_key.borrow_mut() = hex(listener.key_hash());
        self.engine.look(|core| core.accesses.wake());
        let policy = self.engine.options.https.policy;
        Listening { chain, key, client_authorities: Vec::new(), policy }
            .config(Clock(SystemTime::now))
            .map(Some)
    }

    /// Signs locally with `board`, which is set if this board holds the CA key. Otherwise asks a voter.
    async fn sign_listener(self, board: Option<BoardTls>, request: ListenerRequest) -> Result<Bytes, String> {
        match board {
            Some(board) => smol::unblock(move || board.certify_listener(&request)).await,
            None => self.engine.with_peers(|peers| Ok(peers.ask_listener_certificate(request)))?.await,
        }
    }
}
