//! Boards that join, and attackers between them and the cluster.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::time::{Duration, Instant};

use ring::hmac;
use smol::LocalExecutor;
use solder_base::secret::Secret;
use solder_base::types::{Bytes, ClusterId, NodeId};
use solder_node::peer::{
    Frame, Greeting, JoinClient, JoinCredentials, JoinError, JoinErrorKind, JoinFrame, JoinHandler,
    JoinRequest, JoinResponse, JoinVerifier, Limits, ListedMember, LocalBoxFuture, MemberList,
    Options, PeerRejection, PeerTable, PeerUrl, ProofRejection, Purpose,
};
use test_support::wait::until_async;

use super::boards::{Homes, RawTls, RawTlsListener, URL, nobodys};
use super::fixture::{Board, limits, pause, run};
use super::raw::{Raw, bytes_of, greeting};

const PATIENCE: Duration = Duration::from_secs(30);
const SECRET: [u8; 16] = *b"0123456789abcdef";
const TOKEN: &str = "c0ffee";

/// A reception that knows one token.
struct Desk {
    known: Cell<JoinVerifier>,
    answer: JoinResponse,
    /// The time until it answers.
    takes: Cell<Duration>,
    requests: RefCell<Vec<JoinRequest>>,
}

impl JoinHandler for Desk {
    fn verifier(&self, token: &str) -> LocalBoxFuture<'_, Result<JoinVerifier, Box<dyn Error>>> {
        let known = (token == TOKEN).then_some(self.known.get());
        Box::pin(async move { known.ok_or_else(|| "the token is not known here".into()) })
    }

    fn admit(&self, token: &str, request: JoinRequest) -> LocalBoxFuture<'_, JoinResponse> {
        assert_eq!(token, TOKEN);
        self.requests.borrow_mut().push(request);
        Box::pin(async move {
            let begun = Instant::now();
            while begun.elapsed() < self.takes.get() {
                pause(Duration::from_millis(2)).await;
            }
            self.answer.clone()
        })
    }
}

fn desk(answer: JoinResponse) -> Rc<Desk> {
    Rc::new(Desk {
        known: Cell::new(JoinVerifier::Secret(SECRET)),
        answer,
        takes: Cell::default(),
        requests: RefCell::default(),
    })
}

fn elsewhere() -> JoinResponse {
    JoinResponse::Elsewhere { urls: vec!["https://b:2380".into()] }
}

fn welcome(homes: &Homes, to: &JoinRequest) -> JoinResponse {
    let founder = homes.founder();
    let entry = ListedMember { id: NodeId(1), is_learner: false, row: Bytes::new() };
    let member_list = MemberList {
        cluster: ClusterId(5),
        member: NodeId(1),
        members: vec![entry],
        removed: [NodeId(9)].into(),
    };
    JoinResponse::Welcome {
        cluster: ClusterId(5),
        member: NodeId(2),
        name: "pi-1234".into(),
        ca: founder.ca().expect("founded"),
        certificate: founder.issue_certificate(&to.public_key, NodeId(2)).expect("a P-256 key"),
        member_list,
    }
}

fn request(public_key: Bytes) -> JoinRequest {
    JoinRequest {
        name: "pi".into(),
        is_default_name: true,
        suffix: "1234".into(),
        public_key,
        peer_urls: vec!["https://10.0.0.2:2380".into()],
        client_urls: vec!["http://10.0.0.2:2379".into()],
        board: b"serial".into(),
        level: 2,
    }
}

fn any_request() -> JoinRequest {
    request(Bytes::from(&[1; 91]))
}

fn pass(ca_fingerprint: Option<Bytes>) -> JoinCredentials {
    JoinCredentials { token: TOKEN.into(), secret: Secret::new(SECRET), ca_fingerprint }
}

fn error_kind(result: &Result<JoinResponse, JoinError>) -> Option<JoinErrorKind> {
    result.as_ref().err().map(JoinError::kind)
}

fn failed_with(result: &Result<JoinResponse, JoinError>, kind: JoinErrorKind, text: &str) -> bool {
    result.as_ref().is_err_and(|error| error.kind() == kind && error.to_string().contains(text))
}

async fn join(url: &PeerUrl, pass: &JoinCredentials) -> Result<JoinResponse, JoinError> {
    ask(url, pass, &any_request(), PATIENCE).await
}

async fn ask(
    url: &PeerUrl,
    pass: &JoinCredentials,
    request: &JoinRequest,
    timeout: Duration,
) -> Result<JoinResponse, JoinError> {
    let joiner = JoinClient::new().expect("a thread");
    let reached = joiner.connect(url).await?;
    joiner.join(reached, pass, request, timeout).await
}

fn open(executor: &Rc<LocalExecutor<'static>>, homes: &Homes, limits: Limits) -> (Board, Rc<Desk>) {
    let one = Board::start_at(executor, Options { limits, ..homes.options(1) }, URL);
    let desk = desk(elsewhere());
    one.peers.set_join_handler(desk.clone());
    (one, desk)
}

fn mac(secret: &[u8], role: &str, exporter: &[u8]) -> Bytes {
    let said = [b"solder join: ", role.as_bytes(), b"\0", TOKEN.as_bytes(), exporter].concat();
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), &said).as_ref().into()
}

fn proof(mac: Bytes) -> JoinFrame {
    JoinFrame::Proof { token: TOKEN.into(), mac }
}

#[test]
fn a_board_is_admitted() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        let mut two =
            solder_node::peer::TlsIdentity::open_or_create(&homes.path("2")).expect("room");
        let request = request(two.public_key());
        let desk = desk(welcome(&homes, &request));
        one.peers.set_join_handler(desk.clone());
        // A URL that was made before the CA has no fingerprint.
        for pin in [Some(homes.pin()), None] {
            let answer = ask(&one.url, &pass(pin), &request, PATIENCE).await;
            assert_eq!(answer.expect("a response"), desk.answer.clone());
        }
        assert_eq!(*desk.requests.borrow(), [request.clone(), request]);
        let JoinResponse::Welcome { ca, certificate, .. } = &desk.answer else {
            panic!("it is one")
        };
        two.install_certificates(ca, certificate).expect("good");
        let two = homes.start(&executor, 2);
        one.peers.set_members(PeerTable {
            members: vec![homes.address(&two, true)],
            ..PeerTable::default()
        });
        two.peers.set_members(PeerTable {
            members: vec![homes.address(&one, true)],
            ..PeerTable::default()
        });
        one.reaches(&two).await;
        assert_eq!(one.peers.accept_metrics().refused, 0);
    });
}

/// Members that keep only the public half of a secret admit boards that know the secret, and tell
/// boards of older builds why they cannot.
#[test]
fn members_need_only_the_public_half_of_a_secret() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, limits());
        let public = JoinVerifier::Secret(SECRET).public_key();
        desk.known.set(JoinVerifier::PublicKey(public));
        for pin in [Some(homes.pin()), None] {
            assert_eq!(join(&one.url, &pass(pin)).await.expect("a response"), elsewhere());
        }
        let guess = JoinCredentials { secret: Secret::new(*b"0123456789abcdeg"), ..pass(None) };
        let told = join(&one.url, &guess).await;
        assert_eq!(error_kind(&told), Some(JoinErrorKind::BadProof), "{told:?}");
        assert_eq!(desk.requests.borrow().len(), 2);
        // The proofs of the first builds: with the secret, and with the data in a store.
        for key in [&SECRET[..], &public] {
            let mut raw = RawTls::dial(&one.url, None).await;
            raw.greet(nobodys(Purpose::Join)).await.expect("an answer");
            raw.send(proof(mac(key, "newcomer", &raw.exporter()))).await;
            let refused = raw.next_of_joining().await;
            let Some(JoinFrame::Refused { reason: ProofRejection::Token, why }) = refused else {
                panic!("{refused:?}")
            };
            assert!(why.contains("Upgrade Solder on this board"), "{why}");
        }
        assert_eq!(desk.requests.borrow().len(), 2);
    });
}

#[test]
fn the_clusters_answers_are_passed_on() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        for answer in [
            elsewhere(),
            JoinResponse::Later { why: "no leader".into() },
            JoinResponse::Refused { why: "used up".into() },
        ] {
            one.peers.set_join_handler(desk(answer.clone()));
            assert_eq!(join(&one.url, &pass(Some(homes.pin()))).await.expect("a response"), answer);
        }
    });
}

#[test]
fn a_board_without_the_secret_is_refused() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, limits());
        let guess = JoinCredentials {
            secret: Secret::new(*b"0123456789abcdeg"),
            ..pass(Some(homes.pin()))
        };
        let told = join(&one.url, &guess).await;
        assert!(
            failed_with(&told, JoinErrorKind::BadProof, "does not match the token"),
            "{told:?}"
        );
        let unknown = JoinCredentials { token: "bad".into(), ..pass(Some(homes.pin())) };
        let told = join(&one.url, &unknown).await;
        assert!(failed_with(&told, JoinErrorKind::Refused, "token is not known here"), "{told:?}");
        assert!(desk.requests.borrow().is_empty());
        until_async("both are counted", || one.peers.accept_metrics().refused == 2).await;
    });
}

/// A member ignores everything from a board without a proof.
#[test]
fn nothing_is_accepted_before_the_proof() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, limits());
        for frame in [JoinFrame::Request(any_request()), JoinFrame::Answer(elsewhere())] {
            let mut raw = RawTls::dial(&one.url, None).await;
            assert_eq!(raw.greet(nobodys(Purpose::Join)).await.expect("an answer").refusal, None);
            raw.send(frame).await;
            assert!(raw.next().await.is_none(), "it is cut");
        }
        // A valid proof twice, and no request.
        let mut raw = RawTls::dial(&one.url, None).await;
        raw.greet(nobodys(Purpose::Join)).await.expect("an answer");
        let mac = mac(&SECRET, "newcomer", &raw.exporter());
        raw.send(proof(mac.clone())).await;
        assert!(matches!(raw.next_of_joining().await, Some(JoinFrame::Proof { .. })));
        raw.send(proof(mac)).await;
        assert!(raw.next().await.is_none(), "it is cut");
        assert!(desk.requests.borrow().is_empty());
    });
}

/// A proof from another connection, and the member's own proof sent back to it.
#[test]
fn proofs_are_worthless_on_other_connections() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, limits());
        let greeted = async || {
            let mut raw = RawTls::dial(&one.url, None).await;
            raw.greet(nobodys(Purpose::Join)).await.expect("an answer");
            raw
        };
        let mut first = greeted().await;
        let good = mac(&SECRET, "newcomer", &first.exporter());
        let mut second = greeted().await;
        second.send(proof(good.clone())).await;
        let refused = second.next_of_joining().await;
        assert!(
            matches!(refused, Some(JoinFrame::Refused { reason: ProofRejection::Secret, .. })),
            "{refused:?}"
        );
        first.send(proof(good)).await;
        let Some(JoinFrame::Proof { mac: members, .. }) = first.next_of_joining().await else {
            panic!("it was a good one")
        };
        assert_eq!(members, mac(&SECRET, "member", &first.exporter()));
        let mut third = greeted().await;
        let reflected = mac(&SECRET, "member", &third.exporter());
        third.send(proof(reflected)).await;
        let refused = third.next_of_joining().await;
        assert!(
            matches!(refused, Some(JoinFrame::Refused { reason: ProofRejection::Secret, .. })),
            "{refused:?}"
        );
        assert!(desk.requests.borrow().is_empty());
    });
}

/// Relays data both ways, until one side ends.
async fn pass_on(from: &mut RawTls, to: &mut RawTls) {
    let greeting = from.read_greeting().await.expect("a greeting");
    let answer = to.greet(greeting).await.expect("an answer");
    from.write(&answer.encode()).await;
    loop {
        let Some(frame) = from.next().await else { return };
        to.write(&bytes_of(&frame)).await;
        let Some(frame) = to.next().await else { return };
        from.write(&bytes_of(&frame)).await;
    }
}

#[test]
fn a_relay_between_board_and_member_fails() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, limits());
        // The relay shows a certificate of its own CA, or that of another member.
        homes.member("7");
        for (folder, has_own) in [(Homes::new(), true), (homes, false)] {
            let name = if has_own { "1" } else { "7" };
            let middle = RawTlsListener::bind(&folder.path(name));
            let (url, members) = (middle.url(), one.url.clone());
            let playing = executor.spawn(async move {
                let mut heard = 0;
                for _ in 0..2 {
                    let Some(mut newcomer) = middle.accept().await else { continue };
                    let mut member = RawTls::dial(&members, None).await;
                    pass_on(&mut newcomer, &mut member).await;
                    heard += 1;
                }
                heard
            });
            let told = join(&url, &pass(None)).await;
            assert_eq!(error_kind(&told), Some(JoinErrorKind::BadProof), "{told:?}");
            let pin = if has_own { Homes::new().pin() } else { folder.pin() };
            let told = join(&url, &pass(Some(pin))).await;
            if has_own {
                assert_eq!(error_kind(&told), Some(JoinErrorKind::WrongCa), "{told:?}")
            } else {
                assert_eq!(error_kind(&told), Some(JoinErrorKind::BadProof), "{told:?}")
            }
            assert_eq!(
                playing.await,
                if has_own { 1 } else { 2 },
                "with a wrong pin, the TLS handshake must fail"
            );
        }
        assert!(desk.requests.borrow().is_empty());
    });
}

/// A board that only claims to know the secret.
#[test]
fn a_joining_board_sends_nothing_before_the_members_proof() {
    run(|executor| async move {
        let homes = Homes::new();
        let fake = RawTlsListener::bind(&homes.path("1"));
        let url = fake.url();
        let playing = executor.spawn(async move {
            for attempt in 0..6 {
                let mut raw = fake.accept().await.expect("it believes the certificate");
                let theirs = raw.read_greeting().await.expect("a greeting");
                raw.write(&theirs.encode()).await;
                let Some(JoinFrame::Proof { mac: newcomers, .. }) = raw.next_of_joining().await
                else {
                    panic!("it begins with a proof")
                };
                raw.send(match attempt {
                    0 => proof(newcomers),
                    1 => proof(mac(b"a guess", "member", &raw.exporter())),
                    2 => proof(Bytes::new()),
                    3 => JoinFrame::Answer(JoinResponse::Refused { why: "go away".into() }),
                    4 => JoinFrame::Request(any_request()),
                    _ => JoinFrame::Refused { reason: ProofRejection::Later, why: "a\nb".into() },
                })
                .await;
                assert!(raw.next().await.is_none(), "it says no more");
            }
        });
        for _ in 0..3 {
            let told = join(&url, &pass(Some(homes.pin()))).await;
            assert_eq!(error_kind(&told), Some(JoinErrorKind::BadProof), "{told:?}");
        }
        for _ in 3..5 {
            let told = join(&url, &pass(Some(homes.pin()))).await;
            assert_eq!(error_kind(&told), Some(JoinErrorKind::Unreachable), "{told:?}");
        }
        let told = join(&url, &pass(Some(homes.pin()))).await;
        assert_eq!(told.expect("a response"), JoinResponse::Later { why: "a b".into() });
        playing.await;
    });
}

#[test]
fn a_fingerprint_belongs_to_one_cluster() {
    run(|executor| async move {
        let (homes, other) = (Homes::new(), Homes::new());
        let (one, desk) = open(&executor, &homes, limits());
        let told = join(&one.url, &pass(Some(other.pin()))).await;
        assert!(
            failed_with(&told, JoinErrorKind::WrongCa, "does not belong to the URL's cluster"),
            "{told:?}"
        );
        assert!(desk.requests.borrow().is_empty());
        // A member that would make the joining board trust another CA from then on.
        one.peers
            .set_join_handler(self::desk(welcome(&other, &request(other.founder().public_key()))));
        let told = join(&one.url, &pass(Some(homes.pin()))).await;
        assert_eq!(error_kind(&told), Some(JoinErrorKind::WrongCa), "{told:?}");
        // A server that shows the right CA certificate with its own chain is no member.
        let (ca, forged) = (homes.path("1").join("ca.crt"), other.path("1").join("ca.crt"));
        std::fs::copy(ca, forged).expect("room");
        let fakes = [
            RawTlsListener::bind(&other.path("1")),
            // Neither is one that shows a member's certificate without having its key.
            RawTlsListener::bind_with(&homes.path("1"), &other.path("1")),
        ];
        for fake in fakes {
            let url = fake.url();
            let playing = executor
                .spawn(async move { assert!(fake.accept().await.is_none(), "not believed") });
            let told = join(&url, &pass(Some(homes.pin()))).await;
            assert_eq!(error_kind(&told), Some(JoinErrorKind::WrongCa), "{told:?}");
            playing.await;
        }
    });
}

#[test]
fn joining_needs_tls() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = Board::start_at(&executor, homes.options(1), "http://127.0.0.1:0");
        one.peers.set_join_handler(desk(elsewhere()));
        let told = join(&one.url, &pass(None)).await;
        assert!(failed_with(&told, JoinErrorKind::Refused, "https://"), "{told:?}");
        let mut raw = Raw::dial(&one.url).await;
        assert_eq!(
            raw.greet(nobodys(Purpose::Join)).await.refusal,
            Some(PeerRejection::TlsRequired)
        );
        assert!(raw.next().await.is_none(), "it closes");
        let secure = PeerUrl { is_tls: true, ..one.url.clone() };
        let told = join(&secure, &pass(None)).await;
        assert_eq!(error_kind(&told), Some(JoinErrorKind::Unreachable), "{told:?}");
    });
}

#[test]
fn other_versions_are_reported() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, _) = open(&executor, &homes, limits());
        let mut raw = RawTls::dial(&one.url, None).await;
        let newer = Greeting { min_version: 2, max_version: 3, ..nobodys(Purpose::Join) };
        assert_eq!(
            raw.greet(newer).await.expect("an answer").refusal,
            Some(PeerRejection::VersionMismatch)
        );
        assert!(raw.next().await.is_none(), "it closes");
    });
}

#[test]
fn a_member_without_a_reception_says_later() {
    run(|executor| async move {
        let homes = Homes::new();
        let one = homes.start(&executor, 1);
        let told = join(&one.url, &pass(Some(homes.pin()))).await;
        assert!(
            matches!(&told, Ok(JoinResponse::Later { why }) if why.contains("cannot admit boards")),
            "{told:?}"
        );
    });
}

#[test]
fn the_size_of_join_requests_is_limited() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, limits());
        let mut raw = RawTls::dial(&one.url, None).await;
        raw.greet(nobodys(Purpose::Join)).await.expect("an answer");
        raw.write(&[&(17u32 << 10).to_le_bytes()[..], &[0; 4]].concat()).await;
        assert!(
            raw.next().await.is_none(),
            "a frame with too great a length must close the connection"
        );
        let mut raw = RawTls::dial(&one.url, None).await;
        raw.greet(nobodys(Purpose::Join)).await.expect("an answer");
        let mac = mac(&SECRET, "newcomer", &raw.exporter());
        raw.send(proof(mac)).await;
        raw.next_of_joining().await.expect("its proof");
        let large = JoinRequest { peer_urls: vec!["x".repeat(17 << 10)], ..any_request() };
        raw.send(JoinFrame::Request(large.clone())).await;
        assert!(raw.next().await.is_none(), "cut");
        // The joining board refuses to send such a request.
        let told = ask(&one.url, &pass(None), &large, PATIENCE).await.expect_err("too much");
        assert!(told.to_string().contains("limit is 16384"), "{told}");
        assert!(desk.requests.borrow().is_empty());
        assert_eq!(one.peers.metrics().len(), 0);
    });
}

#[test]
fn slow_joining_boards_are_disconnected() {
    run(|executor| async move {
        let homes = Homes::new();
        // The test's own handshakes must finish within this time.
        let quick = Duration::from_secs(2);
        let limits = Limits { greeting_timeout: quick, join_timeout: 2 * quick, ..limits() };
        let (one, desk) = open(&executor, &homes, limits);
        let begun = Instant::now();
        let mut silent = RawTls::dial(&one.url, None).await;
        silent.greet(nobodys(Purpose::Join)).await.expect("an answer");
        assert!(silent.next().await.is_none(), "a client that sends no proof must be disconnected");
        let mut proven = RawTls::dial(&one.url, None).await;
        proven.greet(nobodys(Purpose::Join)).await.expect("an answer");
        proven.send(proof(mac(&SECRET, "newcomer", &proven.exporter()))).await;
        proven.next_of_joining().await.expect("its proof");
        assert!(
            proven.next().await.is_none(),
            "a client that sends no request must be disconnected"
        );
        assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
        // If the cluster itself is slow, the board is told so in time.
        desk.takes.set(PATIENCE);
        let told = join(&one.url, &pass(None)).await;
        assert!(
            matches!(&told, Ok(JoinResponse::Later { why }) if why.contains("timed out")),
            "{told:?}"
        );
        let late = ask(&one.url, &pass(None), &any_request(), quick / 2).await;
        assert!(failed_with(&late, JoinErrorKind::Unreachable, "no response within"), "{late:?}");
    });
}

/// Boards that wait for admission have their own places, so they displace neither strangers nor
/// members.
#[test]
fn waiting_boards_displace_no_other_connections() {
    run(|executor| async move {
        let homes = Homes::new();
        let (one, desk) = open(&executor, &homes, Limits { pending_max: 3, ..limits() });
        desk.takes.set(PATIENCE);
        let mut joiners = Vec::new();
        for number in 1..=16 {
            let url = one.url.clone();
            joiners.push(executor.spawn(async move { join(&url, &pass(None)).await }));
            until_async("the request arrives", || desk.requests.borrow().len() == number).await;
        }
        for _ in 0..3 {
            let told = join(&one.url, &pass(None)).await;
            assert!(
                matches!(&told, Ok(JoinResponse::Later { why }) if why.contains("too many boards are joining")),
                "{told:?}"
            );
        }
        let two = homes.start(&executor, 2);
        two.peers.set_members(PeerTable {
            members: vec![homes.address(&one, true)],
            ..PeerTable::default()
        });
        one.peers.set_members(PeerTable {
            members: vec![homes.address(&two, true)],
            ..PeerTable::default()
        });
        two.reaches(&one).await;
        assert_eq!((one.peers.accept_metrics().evicted, desk.requests.borrow().len()), (0, 16));
        desk.takes.set(Duration::ZERO);
        for joiner in joiners {
            assert_eq!(joiner.await.expect("a response"), elsewhere());
        }
        // Places are free again afterwards.
        for _ in 0..17 {
            assert_eq!(join(&one.url, &pass(None)).await.expect("a response"), elsewhere());
        }
    });
}

/// A connection between members carries a frame for joining.
#[test]
fn members_do_not_accept_frames_for_joining() {
    run(|executor| async move {
        let one = Board::start(&executor, 1);
        one.peers.set_members(PeerTable { accepts_guests: true, ..PeerTable::default() });
        for frame in [
            Frame::Join(Box::new(proof(Bytes::new()))),
            Frame::Join(Box::new(JoinFrame::Answer(elsewhere()))),
        ] {
            let mut raw = Raw::join(&one.url, greeting(2, 1)).await;
            raw.send(frame).await;
            raw.bye().await;
        }
        until_async("both were cut", || one.peers.metrics().is_empty()).await;
    });
}
