//! Requests a member's users, access tokens and invitations, for a restore or a recovery.
//!
//! ```text
//!   client  greeting with purpose credentials; cluster, from and to are 0
//!   client  frame: CaSignature
//!   server  greeting, which may be a refusal
//!   server  frame: CaSignature
//!   server  frame: Credentials
//!   both close
//! ```
//!
//! The response has password hashes, and decides who can access the restored cluster. A removed
//! board still has a valid certificate, so each side needs more from the other: either a key from
//! the member table, or a signature of this TLS session by the cluster's newest CA. A new SD card
//! signs with the CA key from its backup.
//!
//! With certificate files, a trusted certificate is enough, as it is for replication. Boards that
//! do not authenticate their peers never take part.

use std::io;
use std::time::{Duration, SystemTime};

use solder_base::blocking::unblock;
use solder_base::input::Url;
use solder_base::tls::Clock;
use solder_base::types::Bytes;

use super::ca_key::load_identity;
use crate::link::{
    CredentialSource, Resolver, Shared, error_text, read_frame, read_greeting, tcp, write_frame,
    write_greeting,
};
use crate::protocol::{
    CA_FRAME_BYTES_MAX, CREDENTIALS_BYTES_MAX, Frame, Greeting, PeerRejection, Purpose,
    StoredCredentials, greeting_check, with_timeout,
};
use crate::tls::{
    Handshaker, IdentityConnector, PeerStream, PeerTlsError, PresentedKeys, Tls, TlsFiles,
    TlsIdentity, stream,
};

/// The two sides sign different values, so that neither can return the other's signature.
const CLIENT_LABEL: &[u8] = b"EXPORTER-solder-credentials-client";
const SERVER_LABEL: &[u8] = b"EXPORTER-solder-credentials-server";

/// The time to find a board and connect to it. It allows for two lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The time for the rest of the exchange. On a small board, many handshakes may be queued.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a member's credentials are not available.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("unreachable")]
    Unreachable,
    #[error("it closed the connection")]
    Closed,
    #[error("it does not trust this board's keys")]
    Refused,
    #[error("it cannot prove that it is a member")]
    Unauthenticated,
    #[error("{}", error_text(.0))]
    Io(io::Error),
}

impl From<io::Error> for CredentialsError {
    fn from(error: io::Error) -> CredentialsError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe => CredentialsError::Closed,
            _ => CredentialsError::Io(error),
        }
    }
}

/// The response of an authenticated board.
pub struct CredentialsResponse {
    pub greeting: Greeting,
    pub credentials: StoredCredentials,
    keys: Option<PresentedKeys>,
}

impl CredentialsResponse {
    /// Whether the board has presented this key from a member table, or a successor of the key.
    pub fn is_from_key(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.contains(key))
    }
}

/// A client that requests credentials. It owns a thread, and writes no files.
pub struct CredentialsClient {
    tls: ClientTls,
    resolver: Resolver,
}

enum ClientTls {
    Keys(IdentityConnector, Box<TlsIdentity>),
    Files(Handshaker),
}

impl CredentialsClient {
    /// Connects with a board's keys, or with `CaBackup::temporary_identity`.
    pub fn with_identity(identity: TlsIdentity) -> Result<CredentialsClient, PeerTlsError> {
        let connector = IdentityConnector::start(identity.clone())?;
        Ok(CredentialsClient::new(ClientTls::Keys(connector, Box::new(identity))))
    }

    pub fn with_files(files: TlsFiles) -> Result<CredentialsClient, PeerTlsError> {
        let handshaker = Handshaker::start(Tls::Files(files), Clock(SystemTime::now))?;
        Ok(CredentialsClient::new(ClientTls::Files(handshaker)))
    }

    fn new(tls: ClientTls) -> CredentialsClient {
        CredentialsClient { tls, resolver: Resolver::new() }
    }

    /// Requests the credentials from the board at `url`. `key` is the key of the member that is
    /// expected there.
    pub async fn fetch(
        &self,
        url: &Url,
        key: &[u8],
    ) -> Result<CredentialsResponse, CredentialsError> {
        let connect = async {
            let addresses = self.resolver.resolve(url).await?;
            tcp::connect_tcp(&addresses, EXCHANGE_TIMEOUT).await
        };
        let Some(Ok(socket)) = with_timeout(CONNECT_TIMEOUT, connect).await else {
            return Err(CredentialsError::Unreachable);
        };

        let exchange = async {
            match &self.tls {
                ClientTls::Keys(tls, identity) => {
                    request(tls.connect(socket).await?, Some(identity), key).await
                }
                ClientTls::Files(tls) => {
                    request(tls.connect(socket, &url.host).await?, None, key).await
                }
            }
        };
        with_timeout(EXCHANGE_TIMEOUT, exchange).await.ok_or(CredentialsError::Unreachable)?
    }
}

/// `identity` is `None` with certificate files.
async fn request(
    mut stream: PeerStream,
    identity: Option<&TlsIdentity>,
    key: &[u8],
) -> Result<CredentialsResponse, CredentialsError> {
    let ours = Greeting::anonymous(Purpose::Credentials, CREDENTIALS_BYTES_MAX);
    write_greeting(&mut stream, &ours).await?;
    write_signature(&mut stream, identity, CLIENT_LABEL).await?;

    let greeting = read_greeting(&mut stream).await?;
    if greeting_check::check_anonymous(&ours, &greeting).is_some() {
        return Err(CredentialsError::Refused);
    }

    let has_ca_key = verify_signature(&mut stream, identity, SERVER_LABEL).await?;
    let Frame::Credentials(credentials) = read_frame(&mut stream, CREDENTIALS_BYTES_MAX).await?
    else {
        return Err(io::Error::other("the response has no credentials").into());
    };

    let keys = stream.peer_keys().cloned();
    let response = CredentialsResponse { greeting, credentials: *credentials, keys };
    let is_authenticated = identity.is_none() || has_ca_key || response.is_from_key(key);
    if is_authenticated { Ok(response) } else { Err(CredentialsError::Unauthenticated) }
}

/// Serves a request for the credentials. The caller must apply a timeout.
pub(crate) async fn serve(shared: &Shared, mut stream: PeerStream, theirs: &Greeting) {
    let Some(source) = shared.incoming.credential_source.borrow().clone() else { return };

    match respond(shared, &*source, &mut stream, theirs).await {
        Ok(None) => log::info!("sent the users and access tokens for a restore or a recovery"),
        Ok(Some(reason)) => {
            shared.incoming.metrics.borrow_mut().refused += 1;
            shared.warn_throttled(
                "refused to send the users and access tokens to a board that is not \
                 authenticated as a member, or by the current CA key",
            );
            let ours = shared.greeting(theirs.from, Purpose::Credentials, Some(reason));
            return stream::send_and_close(stream, &ours.encode()).await;
        }
        Err(error) => {
            shared.warn_throttled(&format!("cannot send the users and access tokens: {error}"));
        }
    }
    stream::close_quietly(stream).await;
}

/// Sends the response, or returns the reason for rejecting the caller.
async fn respond(
    shared: &Shared,
    source: &dyn CredentialSource,
    stream: &mut PeerStream,
    theirs: &Greeting,
) -> io::Result<Option<PeerRejection>> {
    let ours = shared.greeting(theirs.from, Purpose::Credentials, None);
    if ours.common_version(theirs).is_none() {
        return Ok(Some(PeerRejection::VersionMismatch));
    }
    let Some(keys) = stream.peer_keys().cloned() else {
        return Ok(Some(PeerRejection::NoCertificate));
    };

    let identity = load_identity(shared).await.map_err(io::Error::other)?;
    let has_ca_key = verify_signature(stream, identity.as_ref(), CLIENT_LABEL).await?;
    let is_authorized = || match &identity {
        Some(own) => {
            let is_member =
                keys.contains(&own.key_hash()) || shared.member_with_key(Some(&keys)).is_some();
            let ca = own.https_ca_fingerprint();
            is_member || (has_ca_key && ca.is_some_and(|ca| source.is_trusted_ca(&ca)))
        }
        // A board without peers replicates to nobody, whatever their certificate.
        None => shared.key_dir().is_none() && !shared.peers.borrow().is_empty(),
    };
    if !is_authorized() {
        return Ok(Some(PeerRejection::NotMember));
    }

    // The read waits for entries to be applied, and those may remove the caller.
    let credentials = source.read().await.map_err(io::Error::other)?;
    if !is_authorized() {
        return Ok(Some(PeerRejection::NotMember));
    }

    write_greeting(stream, &ours).await?;
    write_signature(stream, identity.as_ref(), SERVER_LABEL).await?;
    write_frame(stream, &Frame::Credentials(Box::new(credentials)), CREDENTIALS_BYTES_MAX).await?;
    Ok(None)
}

/// Signs the session if this side has the CA key. That takes long on a small board, so another
/// thread does it.
async fn write_signature(
    stream: &mut PeerStream,
    identity: Option<&TlsIdentity>,
    label: &[u8],
) -> io::Result<()> {
    let challenge = stream.exporter(label)?;
    let identity = identity.cloned();
    let signature: Option<Bytes> = unblock(move || identity?.sign_as_ca(&challenge)).await;
    write_frame(stream, &Frame::CaSignature(signature), CA_FRAME_BYTES_MAX).await
}

/// Reads the other side's signature, and returns whether that side has the CA key.
async fn verify_signature(
    stream: &mut PeerStream,
    identity: Option<&TlsIdentity>,
    label: &[u8],
) -> io::Result<bool> {
    let frame = read_frame(stream, CA_FRAME_BYTES_MAX).await?;
    let (Frame::CaSignature(Some(signature)), Some(identity)) = (frame, identity.cloned()) else {
        return Ok(false);
    };

    let challenge = stream.exporter(label)?;
    Ok(unblock(move || identity.is_signed_by_ca(&challenge, &signature)).await)
}
