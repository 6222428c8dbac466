//! A member that accepts join requests, and real and fake boards that send them.
//!
//! A joining board has the token (ID) and the secret of an invitation. It connects over TLS and
//! exchanges greetings. Both sides then send a proof that they know the secret, and the board sends
//! its request. The member's transport is real, and asks a `JoinHandler` for the secret and for the
//! response.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use solder_base::secret::Secret;
use solder_base::types::{Bytes, CallTimeouts, ClusterId, NodeId};
use solder_peer::{
    Frame, JoinClient, JoinCredentials, JoinError, JoinFrame, JoinHandler, JoinRequest,
    JoinResponse, JoinVerifier, Limits, ListedMember, LocalBoxFuture, MemberList, Options, PeerUrl,
    Purpose,
};
use test_support::runtime::sleep_ms;
use test_support::wait::TIMEOUT;

use crate::fixture::{ClusterKeys, PeerNode, RawTlsConnection, limits, non_member_greeting};

pub(super) const TOKEN: &str = "c0ffee";
pub(super) const SECRET: [u8; 16] = *b"0123456789abcdef";
pub(super) const WRONG_SECRET: [u8; 16] = *b"0123456789abcdeg";

/// The founder of a cluster (node 1), with a fake handler for join requests.
pub(super) struct JoinFixture {
    pub(super) member: PeerNode,
    pub(super) handler: Rc<FakeJoinHandler>,
    pub(super) keys: ClusterKeys,
}

impl JoinFixture {
    pub(super) fn start() -> JoinFixture {
        JoinFixture::start_with(limits())
    }

    pub(super) fn start_with(limits: Limits) -> JoinFixture {
        let keys = ClusterKeys::new();
        let member = PeerNode::start_with(Options { limits, ..keys.options(1) });
        let handler = FakeJoinHandler::new();
        member.peers.set_join_handler(handler.clone());
        JoinFixture { member, handler, keys }
    }

    /// Connects a fake board, which has exchanged greetings but has sent no proof.
    pub(super) async fn connect_fake_board(&self) -> RawTlsConnection {
        let mut board = RawTlsConnection::connect_anonymously(&self.member.url).await;
        board.greet(non_member_greeting(Purpose::Join)).await.unwrap();
        board
    }

    /// Connects a fake board, which has exchanged proofs but has sent no request.
    pub(super) async fn connect_proven_board(&self) -> RawTlsConnection {
        let mut board = self.connect_fake_board().await;
        board.send_proof(board_proof(&SECRET, &board)).await;
        board.read_proof().await;
        board
    }
}

/// Replaces the cluster. It knows one token, records requests, and gives a fixed response.
pub(super) struct FakeJoinHandler {
    /// What the member checks a proof against: the secret, or a public key derived from it.
    pub(super) verifier: Cell<JoinVerifier>,
    /// The response to every request. Tests replace it.
    pub(super) response: RefCell<JoinResponse>,
    /// While this is set, requests get no response.
    pub(super) is_stalled: Cell<bool>,
    /// The requests so far. A request only gets here after a valid proof.
    pub(super) requests: RefCell<Vec<JoinRequest>>,
}

impl FakeJoinHandler {
    pub(super) fn new() -> Rc<FakeJoinHandler> {
        Rc::new(FakeJoinHandler {
            verifier: Cell::new(JoinVerifier::from_secret(&SECRET)),
            response: RefCell::new(default_response()),
            is_stalled: Cell::new(false),
            requests: RefCell::default(),
        })
    }

    pub(super) fn request_count(&self) -> usize {
        self.requests.borrow().len()
    }
}

impl JoinHandler for FakeJoinHandler {
    fn verifier(&self, token: &str) -> LocalBoxFuture<'_, Result<JoinVerifier, Box<dyn Error>>> {
        let result =
            if token == TOKEN { Ok(self.verifier.get()) } else { Err("unknown token".into()) };
        Box::pin(async move { result })
    }

    fn admit(&self, token: &str, request: JoinRequest) -> LocalBoxFuture<'_, JoinResponse> {
        assert_eq!(token, TOKEN);
        self.requests.borrow_mut().push(request);
        Box::pin(async move {
            while self.is_stalled.get() {
                sleep_ms(2).await;
            }
            self.response.borrow().clone()
        })
    }
}

/// Returns the fake handler's usual response. A redirect is the simplest one that is not an error.
pub(super) fn default_response() -> JoinResponse {
    JoinResponse::Elsewhere { urls: vec!["https://b:2380".into()] }
}

/// Returns a response that admits the board with `public_key` as member 2.
pub(super) fn welcome(keys: &ClusterKeys, public_key: &[u8]) -> JoinResponse {
    // The transport only carries these values, so the cluster ID and the list are arbitrary.
    let member_list = MemberList {
        cluster: ClusterId(5),
        member: NodeId(1),
        members: vec![ListedMember { id: NodeId(1), is_learner: false, row: Bytes::new() }],
        removed: [NodeId(9)].into(),
    };
    JoinResponse::Welcome {
        cluster: ClusterId(5),
        member: NodeId(2),
        name: "pi-1234".into(),
        ca: keys.ca(),
        certificate: keys.certify(public_key, 2),
        member_list,
    }
}

/// Returns a request with arbitrary contents. The public key only has the length of a real key.
pub(super) fn join_request() -> JoinRequest {
    JoinRequest {
        name: "pi".into(),
        is_default_name: true,
        // A real cluster appends this to a default name that is already taken.
        suffix: "1234".into(),
        public_key: Bytes::from(&[1; 91]),
        peer_urls: vec!["https://10.0.0.2:2380".into()],
        client_urls: vec!["http://10.0.0.2:2379".into()],
        // The board's hardware ID, and the highest feature level that its version supports.
        board: b"serial".into(),
        level: 2,
    }
}

/// Returns valid credentials without a CA fingerprint, as in a URL that is older than the CA.
pub(super) fn unpinned_credentials() -> JoinCredentials {
    JoinCredentials { token: TOKEN.into(), secret: Secret::new(SECRET), ca_fingerprint: None }
}

/// Returns valid credentials with which a board trusts only the CA of `keys`.
pub(super) fn pinned_credentials(keys: &ClusterKeys) -> JoinCredentials {
    JoinCredentials { ca_fingerprint: Some(keys.ca_fingerprint()), ..unpinned_credentials() }
}

/// Joins with the real client.
pub(super) async fn join(
    url: &PeerUrl,
    credentials: &JoinCredentials,
) -> Result<JoinResponse, JoinError> {
    join_with(url, credentials, &join_request(), TIMEOUT).await
}

pub(super) async fn join_with(
    url: &PeerUrl,
    credentials: &JoinCredentials,
    request: &JoinRequest,
    timeout: Duration,
) -> Result<JoinResponse, JoinError> {
    let client =
        JoinClient::new(CallTimeouts { join: timeout, ..CallTimeouts::default() }).unwrap();
    let connection = client.connect(url).await?;
    client.join(connection, credentials, request).await
}

/// Returns the reason in a response that tells the board to retry.
#[track_caller]
pub(super) fn retry_reason(result: Result<JoinResponse, JoinError>) -> String {
    match result {
        Ok(JoinResponse::Later { why }) => why,
        other => panic!("expected `Later`, but got {other:?}"),
    }
}

/// Returns the signature with which a board proves on this connection that it knows `secret`.
pub(super) fn board_proof(secret: &[u8], connection: &RawTlsConnection) -> Bytes {
    key_pair(secret).sign(&transcript("newcomer", connection)).as_ref().into()
}

/// Returns the MAC with which a member proves on this connection that it knows the invitation.
pub(super) fn member_mac(secret: &[u8], connection: &RawTlsConnection) -> Bytes {
    mac(key_pair(secret).public_key().as_ref(), &transcript("member", connection))
}

fn key_pair(secret: &[u8]) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&mac(secret, b"solder join key")).unwrap()
}

/// The role keeps one side from sending the other side's proof back. The channel binding differs
/// for each TLS session, so a proof is valid on only one connection.
fn transcript(role: &str, connection: &RawTlsConnection) -> Vec<u8> {
    let mut message = format!("solder join: {role}\0{TOKEN}").into_bytes();
    message.extend(connection.channel_binding());
    message
}

fn mac(key: &[u8], message: &[u8]) -> Bytes {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref().into()
}

pub(super) fn proof(mac: Bytes) -> JoinFrame {
    JoinFrame::Proof { token: TOKEN.into(), mac }
}

impl RawTlsConnection {
    pub(super) async fn send_join_frame(&mut self, frame: JoinFrame) {
        self.send(Frame::Join(Box::new(frame))).await;
    }

    pub(super) async fn send_proof(&mut self, mac: Bytes) {
        self.send_join_frame(proof(mac)).await;
    }

    pub(super) async fn read_join_frame(&mut self) -> JoinFrame {
        match self.read_frame().await {
            Some(Frame::Join(frame)) => *frame,
            other => panic!("expected a join frame, but got {other:?}"),
        }
    }

    /// Reads a proof, and returns its MAC.
    pub(super) async fn read_proof(&mut self) -> Bytes {
        match self.read_join_frame().await {
            JoinFrame::Proof { mac, .. } => mac,
            other => panic!("expected a proof, but got {other:?}"),
        }
    }
}
