//! Sends a request in two steps over any transport, and finds out what has become of it.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use solder_base::signal::within;
use solder_client::rpc::HealthCheckResponse;
use test_support::http::Connection;

use super::boards::Boards;
use super::routes::Route;
use crate::api::handlers::client::encode_placeholders;
use crate::api::handlers::grpc::client::{GrpcClient, frame};
use crate::api::handlers::websocket_client::UPGRADE_HEADERS;

/// How long a request may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(10);

/// A response with one of these texts is a refusal. Streams and locks have no status for that.
const REFUSALS: [&str; 6] = [
    "permission denied",
    "do not permit",
    "invalid auth token",
    "user name is empty",
    "revision of auth store is old",
    "authentication is enabled",
];

/// The frame with which a server closes a WebSocket normally.
const CLOSE_FRAME: &[u8] = b"\x88\x02\x03\xe8";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Transport {
    Http,
    WebSocket,
    Grpc,
    /// The calls below `/page/v3/`.
    WebUi,
}

impl Transport {
    pub(super) const ALL: [Transport; 4] =
        [Transport::Http, Transport::WebSocket, Transport::Grpc, Transport::WebUi];

    pub(super) fn serves(self, route: &Route) -> bool {
        if route.path.is_empty() {
            return self == Transport::Grpc;
        }
        self == Transport::Http || route.grpc.is_some()
    }
}

/// What has become of a request.
pub(super) struct Outcome {
    /// Everything that the server has sent.
    pub(super) text: String,
    /// The server has sent a refusal, or has aborted the request before any data.
    pub(super) is_refused: bool,
    pub(super) has_ended: bool,
}

/// A client of one board.
pub(super) struct Client {
    address: SocketAddr,
    transport: Transport,
    /// The values of `BOARD` and `OTHER` in a route.
    names: [&'static str; 2],
    credential: Option<String>,
    csrf_token: String,
    grpc: GrpcClient,
}

impl Client {
    pub(super) async fn connect(
        boards: &Boards,
        board: usize,
        transport: Transport,
        credential: Option<String>,
    ) -> Client {
        let address = boards.cluster.address(board);
        Client {
            address,
            transport,
            names: boards.names(board),
            credential,
            csrf_token: boards.csrf_token(board),
            grpc: GrpcClient::connect_to(address).await,
        }
    }

    /// Opens a connection for a request, unless it uses gRPC.
    pub(super) fn prepare(&self, route: &Route) -> Request {
        if let (Transport::Grpc, Some((path, message))) = (self.transport, &route.grpc) {
            let mut head = http::Request::post(format!("http://localhost{path}"))
                .header("content-type", "application/grpc");
            if let Some(credential) = &self.credential {
                head = head.header("token", credential);
            }

            return Request::Grpc(Box::new(GrpcRequest {
                http2: self.grpc.http2.clone(),
                head: Some(head.body(()).unwrap()),
                message: Some(frame(message)),
                call: None,
            }));
        }

        let [board, other] = self.names;
        let fill_in = |text: &str| text.replace("BOARD", board).replace("OTHER", other);
        let path = fill_in(&route.path);
        let body = encode_placeholders(&fill_in(route.body));

        let mut headers = format!("Host: localhost\r\nSolder-Token: {}\r\n", self.csrf_token);
        if let Some(credential) = &self.credential {
            headers += &format!("Authorization: {credential}\r\n");
        }

        let socket = TcpStream::connect(self.address).unwrap();
        socket.set_nodelay(true).unwrap();
        if self.transport == Transport::WebSocket {
            let upgrade = UPGRADE_HEADERS.join("\r\n");
            let head = format!("GET {path} HTTP/1.1\r\n{headers}{upgrade}\r\n\r\n");
            return Request::Http { socket, first: head.into(), rest: text_frame(&body) };
        }

        let prefix = if self.transport == Transport::WebUi { "/page" } else { "" };
        let mut first = format!(
            "{} {prefix}{path} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            route.method,
            body.len()
        )
        .into_bytes();
        let rest = first.split_off(first.len() - 1);
        Request::Http { socket, first, rest }
    }

    /// Waits until the board has read what this client has sent so far. Neither request needs the
    /// board's store.
    pub(super) async fn wait_until_received(&self) {
        let mut grpc = self.grpc.clone();
        let health =
            grpc.unary_raw::<HealthCheckResponse>("/grpc.health.v1.Health/Check", &[], frame(&[]));
        health.await.unwrap();
        Connection::open(self.address).unwrap().send("GET", "/debug/vars", &[], b"");
    }
}

/// Encodes a WebSocket message. A mask of zeros leaves the text unchanged.
fn text_frame(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).ok().filter(|&length| length < 126).expect(text);
    [&[0x81, 0x80 | length, 0, 0, 0, 0], text.as_bytes()].concat()
}

pub(super) enum Request {
    /// `first` and `rest` are the bytes that are still to be sent.
    Http {
        socket: TcpStream,
        first: Vec<u8>,
        rest: Vec<u8>,
    },
    Grpc(Box<GrpcRequest>),
}

pub(super) struct GrpcRequest {
    http2: SendRequest<Bytes>,
    head: Option<http::Request<()>>,
    message: Option<Bytes>,
    call: Option<(ResponseFuture, SendStream<Bytes>)>,
}

// Sending fails if the server has already refused the request, which `outcome` then reports.
impl Request {
    /// Sends as much as possible without completing the request, unless that was done before.
    pub(super) async fn begin(&mut self) {
        match self {
            Request::Http { socket, first, .. } => _ = socket.write_all(&std::mem::take(first)),
            Request::Grpc(grpc) => {
                if let Some(head) = grpc.head.take() {
                    let mut http2 = grpc.http2.clone().ready().await.unwrap();
                    let end_of_stream = false;
                    grpc.call = Some(http2.send_request(head, end_of_stream).unwrap());
                }
            }
        }
    }

    /// Sends whatever has not been sent yet.
    pub(super) async fn complete(&mut self) {
        self.begin().await;
        match self {
            Request::Http { socket, rest, .. } => _ = socket.write_all(&std::mem::take(rest)),
            Request::Grpc(grpc) => {
                if let (Some(message), Some((_, stream))) = (grpc.message.take(), &mut grpc.call) {
                    let end_of_stream = true;
                    let _ = stream.send_data(message, end_of_stream);
                }
            }
        }
    }

    /// Reads the response up to its end, or up to a refusal.
    pub(super) async fn outcome(self) -> Outcome {
        match self {
            Request::Http { socket, .. } => http_outcome(socket),
            Request::Grpc(grpc) => {
                let (response, _requests) = grpc.call.unwrap();
                let mut text = String::new();
                let has_ended = within(END_TIMEOUT, read_grpc(response, &mut text)).await.is_some();
                Outcome { is_refused: text.is_empty() || has_refusal(&text), has_ended, text }
            }
        }
    }
}

fn has_refusal(text: &str) -> bool {
    REFUSALS.iter().any(|refusal| text.contains(refusal))
}

fn http_outcome(mut socket: TcpStream) -> Outcome {
    socket.set_read_timeout(Some(END_TIMEOUT)).unwrap();
    let mut received = Vec::new();
    let mut piece = [0; 64 << 10];
    let has_ended = loop {
        match socket.read(&mut piece) {
            Ok(0) => break true,
            Ok(bytes) => received.extend_from_slice(&piece[..bytes]),
            Err(error) => break error.kind() == ErrorKind::ConnectionReset,
        }
        if received.ends_with(CLOSE_FRAME) || has_refusal(&String::from_utf8_lossy(&received)) {
            break true;
        }
    };

    let text = String::from_utf8_lossy(&received).into_owned();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let has_status = |status| head.starts_with(&format!("HTTP/1.1 {status}"));
    let is_aborted = body.is_empty() && !head.contains("Content-Length");
    let is_refused = has_status(401) || has_status(403) || is_aborted || has_refusal(&text);
    Outcome { text, is_refused, has_ended }
}

/// Appends the messages and the status to `text`.
async fn read_grpc(response: ResponseFuture, text: &mut String) {
    let Ok(response) = response.await else { return };
    let (head, mut body) = response.into_parts();
    if head.headers.contains_key("grpc-status") {
        *text += &format!("{:?}", head.headers);
    }

    while let Some(Ok(data)) = body.data().await {
        body.flow_control().release_capacity(data.len()).unwrap();
        *text += &String::from_utf8_lossy(&data);
        if has_refusal(text) {
            return;
        }
    }
    if let Ok(Some(trailers)) = body.trailers().await {
        *text += &format!("{trailers:?}");
    }
}
