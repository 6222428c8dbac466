//! etcd's own clients, which speak gRPC. Their calls are compared with the same calls by JSON.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_lite::{AsyncRead as _, AsyncWrite as _, future};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use solder_client::rpc::{self, Message, Value, proto};
use solder_server::http::Limits;

use super::server::{PATIENCE, Server};

mod etcd_clients;
mod load;

/// A socket with the traits that h2 asks for.
struct Socket(smol::net::TcpStream);

impl tokio::io::AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.0).poll_read(cx, buffer.initialize_unfilled());
        read.map_ok(|bytes| buffer.advance(bytes))
    }
}

impl tokio::io::AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_close(cx)
    }
}

/// One connection. Its frames are read and written as long as one of its calls is awaited by `run`.
#[derive(Clone)]
struct Connection {
    requests: SendRequest<Bytes>,
}

/// Runs a client on a connection of its own.
fn run<T>(server: &Server, client: impl AsyncFnOnce(Connection) -> T) -> T {
    let work = async {
        let socket = smol::net::TcpStream::connect(server.address()).await.expect("it listens");
        socket.set_nodelay(true).expect("a TCP socket");
        // As with gRPC's own clients, a stream that is not read does not stop the others.
        let mut settings = h2::client::Builder::new();
        let handshake = settings.initial_connection_window_size(16 << 20).handshake(Socket(socket));
        let (requests, connection) = handshake.await.expect("it speaks HTTP/2");
        let client = async { Some(client(Connection { requests }).await) };
        let connection = async {
            // The end of the connection does not keep the client from reading what has arrived.
            let _ = connection.await;
            future::pending().await
        };
        future::or(client, connection).await
    };
    let late = async {
        // This covers a whole scenario, which may have thousands of round trips.
        smol::Timer::after(6 * PATIENCE).await;
        None
    };
    smol::block_on(future::or(work, late)).expect("an answer in time")
}

/// A call that has begun.
struct Call {
    requests: SendStream<Bytes>,
    responses: RecvStream,
    headers: HeaderMap,
    arrived: Vec<u8>,
}

/// How a call has ended: gRPC's code, and the message.
type End = (i32, String);

fn end_of(headers: &HeaderMap) -> Option<End> {
    let code = headers.get("grpc-status")?.to_str().unwrap().parse().unwrap();
    let message = headers.get("grpc-message").map_or("", |message| message.to_str().unwrap());
    Some((code, message.to_owned()))
}

fn framed(message: &[u8]) -> Bytes {
    let mut bytes = vec![0];
    bytes.extend((message.len() as u32).to_be_bytes());
    bytes.extend(message);
    bytes.into()
}

async fn send(stream: &mut SendStream<Bytes>, mut bytes: Bytes, is_last: bool) {
    while !bytes.is_empty() {
        stream.reserve_capacity(bytes.len());
        while stream.capacity() == 0 {
            // The server may refuse a message before it has all of it.
            let Some(Ok(_)) = poll_fn(|cx| stream.poll_capacity(cx)).await else { return };
        }
        let part = bytes.split_to(stream.capacity().min(bytes.len()));
        let is_end = is_last && bytes.is_empty();
        if stream.send_data(part, is_end).is_err() {
            return;
        }
    }
}

impl Connection {
    /// Begins a call, and sends these bytes. `is_last`: the client sends no more.
    async fn call(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        bytes: Bytes,
        is_last: bool,
    ) -> Call {
        let mut request = Request::post(format!("http://another.board{path}"))
            .header("content-type", "application/grpc");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        poll_fn(|cx| self.requests.poll_ready(cx)).await.expect("the connection is open");
        let (response, mut requests) =
            self.requests.send_request(request.body(()).unwrap(), false).unwrap();
        send(&mut requests, bytes, is_last).await;
        let (head, responses) = response.await.expect("a response").into_parts();
        assert_eq!(head.status, 200);
        Call { requests, responses, headers: head.headers, arrived: Vec::new() }
    }

    /// A call with one request and one response.
    async fn unary<M: Message>(&mut self, path: &str, request: &impl Message) -> Result<M, End> {
        self.unary_with(path, &[], framed(&proto::encode(request))).await
    }

    async fn unary_with<M: Message>(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        bytes: Bytes,
    ) -> Result<M, End> {
        let mut call = self.call(path, headers, bytes, true).await;
        match call.response().await {
            Ok(message) => {
                assert_eq!(call.response::<M>().await.err(), Some((0, String::new())), "{path}");
                Ok(message)
            }
            Err(end) => Err(end),
        }
    }
}

impl Call {
    /// The next response, or the end of the call.
    async fn response<M: Message>(&mut self) -> Result<M, End> {
        if let Some(end) = end_of(&self.headers) {
            return Err(end);
        }
        loop {
            if let Some((prefix, rest)) = self.arrived.split_first_chunk::<5>() {
                let length =
                    u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
                if let Some((message, rest)) = rest.split_at_checked(length) {
                    let message = proto::decode(message).expect("a message");
                    self.arrived = rest.to_vec();
                    return Ok(message);
                }
            }
            match self.responses.data().await {
                Some(Ok(bytes)) => {
                    self.responses.flow_control().release_capacity(bytes.len()).unwrap();
                    self.arrived.extend(&bytes);
                }
                Some(Err(error)) => {
                    return Err((
                        -1,
                        error.reason().map(|reason| reason.to_string()).unwrap_or_default(),
                    ));
                }
                None => {
                    assert!(self.arrived.is_empty(), "a part of a message");
                    let trailers = self.responses.trailers().await.unwrap().expect("the result");
                    return Err(end_of(&trailers).expect("the result"));
                }
            }
        }
    }

    async fn request(&mut self, message: &impl Message) {
        send(&mut self.requests, framed(&proto::encode(message)), false).await;
    }
}

/// The same call by JSON.
fn json<M: Message + Value>(server: &Server, path: &str, request: &impl Value) -> M {
    let answer = server.send("POST", path, &[], &rpc::encode(request));
    assert_eq!(answer.status, 200, "{path}");
    rpc::decode(&answer.body).unwrap()
}

fn put(key: &str, value: impl Into<Vec<u8>>) -> rpc::PutRequest {
    rpc::PutRequest { key: key.into(), value: value.into().into(), ..Default::default() }
}

fn all_keys() -> rpc::RangeRequest {
    rpc::RangeRequest { key: b"\0".into(), range_end: b"\0".into(), ..Default::default() }
}

/// Small responses, and large ones, whose rows are read again when they are sent.
#[test]
fn reads_are_the_same_as_by_json() {
    let server = Server::start();
    for (index, bytes) in [1, 10, 3000, 20_000, 70_000, 200_000, 1_500_000].into_iter().enumerate()
    {
        json::<rpc::PutResponse>(
            &server,
            "/v3/kv/put",
            &put(&format!("large/{index}"), vec![b'x'; bytes]),
        );
    }
    for index in 0..1500 {
        json::<rpc::PutResponse>(
            &server,
            "/v3/kv/put",
            &put(&format!("small/{index:04}"), "0123456789".repeat(8)),
        );
    }
    let below = |prefix: &str| rpc::RangeRequest {
        key: prefix.into(),
        range_end: prefix.replace('/', "0").as_str().into(),
        ..Default::default()
    };
    let ranges = [
        below("large/0"),
        below("large/"),
        below("small/"),
        all_keys(),
        rpc::RangeRequest { limit: 1200, ..all_keys() },
        rpc::RangeRequest { keys_only: true, sort_order: rpc::SortOrder::Descend, ..all_keys() },
        rpc::RangeRequest { count_only: true, ..all_keys() },
        rpc::RangeRequest { revision: 5, ..all_keys() },
        rpc::RangeRequest { key: b"large/6".into(), ..Default::default() },
        rpc::RangeRequest { key: b"none".into(), ..Default::default() },
    ];
    run(&server, async |mut connection| {
        for request in &ranges {
            let wanted: rpc::RangeResponse = json(&server, "/v3/kv/range", request);
            let found =
                connection.unary::<rpc::RangeResponse>("/etcdserverpb.KV/Range", request).await;
            assert!(
                found.as_ref() == Ok(&wanted),
                "{request:?}: {} rows",
                found.map_or(0, |found| found.kvs.len())
            );
        }
        let ops = |ranges: &[rpc::RangeRequest]| {
            ranges.iter().cloned().map(rpc::RequestOp::Range).collect()
        };
        let inner = rpc::TxnRequest { success: ops(&ranges[3..]), ..Default::default() };
        let mut success: Vec<rpc::RequestOp> = ops(&ranges);
        success.push(rpc::RequestOp::Txn(inner));
        let txn = rpc::TxnRequest { success, ..Default::default() };
        let wanted: rpc::TxnResponse = json(&server, "/v3/kv/txn", &txn);
        let found = connection.unary::<rpc::TxnResponse>("/etcdserverpb.KV/Txn", &txn).await;
        assert!(found == Ok(wanted), "the responses of a transaction differ");
    });
}

/// Two servers get the same writes, one by each form.
#[test]
fn writes_are_the_same_as_by_json() {
    let (server, other) = (Server::start(), Server::start());
    let with_prev = |put| rpc::PutRequest { prev_kv: true, ..put };
    let puts = [
        put("a", "1"),
        with_prev(put("a", vec![b'y'; 100_000])),
        with_prev(put("a", "3")),
        with_prev(put("b", "4")),
    ];
    let delete = |key: &str| rpc::DeleteRangeRequest {
        key: key.into(),
        range_end: b"\0".into(),
        prev_kv: true,
    };
    let header = |header: &mut Option<rpc::ResponseHeader>| {
        let header = header.as_mut().expect("a header");
        assert!(header.cluster_id != 0 && header.member_id != 0);
        (header.cluster_id, header.member_id) = (0, 0);
    };
    run(&server, async |mut connection| {
        for request in &puts {
            let mut wanted: rpc::PutResponse = json(&other, "/v3/kv/put", request);
            let mut found: rpc::PutResponse =
                connection.unary("/etcdserverpb.KV/Put", request).await.unwrap();
            header(&mut wanted.header);
            header(&mut found.header);
            assert!(found == wanted, "{:?}", request.key);
        }
        let txn = rpc::TxnRequest {
            compare: vec![rpc::Compare {
                key: b"a".into(),
                operand: rpc::CompareOperand::Version(3),
                ..Default::default()
            }],
            success: vec![
                rpc::RequestOp::Put(with_prev(put("a", vec![b'z'; 30_000]))),
                rpc::RequestOp::DeleteRange(delete("b")),
            ],
            ..Default::default()
        };
        let mut wanted: rpc::TxnResponse = json(&other, "/v3/kv/txn", &txn);
        let mut found: rpc::TxnResponse =
            connection.unary("/etcdserverpb.KV/Txn", &txn).await.unwrap();
        header(&mut wanted.header);
        header(&mut found.header);
        assert!(found == wanted && found.succeeded && found.responses.len() == 2);
        let mut wanted: rpc::DeleteRangeResponse =
            json(&other, "/v3/kv/deleterange", &delete("\0"));
        let mut found: rpc::DeleteRangeResponse =
            connection.unary("/etcdserverpb.KV/DeleteRange", &delete("\0")).await.unwrap();
        header(&mut wanted.header);
        header(&mut found.header);
        assert!(found == wanted && found.deleted == 1);
    });
}

#[test]
fn refusals_have_the_codes_and_texts_of_etcd() {
    let server = Server::start();
    let range = "/etcdserverpb.KV/Range";
    run(&server, async |mut connection| {
        let mut refused = async |path: &str, headers: &[(&str, &str)], bytes: Bytes| {
            let result = connection.unary_with::<rpc::RangeResponse>(path, headers, bytes).await;
            result.expect_err("it is refused")
        };
        let empty = framed(b"");
        let text = |code, text: &str| (code, text.to_owned());
        assert_eq!(
            refused(range, &[], empty.clone()).await,
            text(3, "etcdserver: key is not provided")
        );
        assert_eq!(refused("/etcdserverpb.KV/Rage", &[], empty.clone()).await.0, 12);
        assert_eq!(refused("/rage", &[], empty.clone()).await.0, 12);
        let malformed = text(13, "grpc: error unmarshalling request: unexpected EOF");
        assert_eq!(refused(range, &[], framed(b"\x0a\x09a")).await, malformed);
        assert_eq!(
            refused(range, &[], Bytes::from_static(b"\0\0\0\0\x09abc")).await,
            text(13, "unexpected EOF")
        );
        let compressed = Bytes::from_static(b"\x01\0\0\0\x03abc");
        assert_eq!(refused(range, &[("grpc-encoding", "snappy")], compressed.clone()).await.0, 12);
        assert_eq!(refused(range, &[], compressed).await.0, 13);
        let large = framed(&vec![0; 2_200_000]);
        let too_large = text(8, "grpc: received message larger than max (2200000 vs. 2097152)");
        assert_eq!(refused(range, &[], large).await, too_large);
        assert_eq!(refused(range, &[("grpc-timeout", "5x")], empty).await.0, 3);
        // The connection is as good as before.
        let request = rpc::RangeRequest { key: b"a".into(), ..Default::default() };
        assert!(connection.unary::<rpc::RangeResponse>(range, &request).await.is_ok());
    });
}

fn watch(key: &str, watch_id: i64) -> rpc::WatchRequest {
    let create =
        rpc::WatchCreateRequest { key: key.into(), watch_id, prev_kv: true, ..Default::default() };
    rpc::WatchRequest::Create(create)
}

#[test]
fn a_stream_with_many_watches() {
    const WATCHES: i64 = 3000;
    let server = Server::start();
    run(&server, async |mut connection| {
        let first = framed(&proto::encode(&watch("w/1", 1)));
        let mut stream = connection.call("/etcdserverpb.Watch/Watch", &[], first, false).await;
        for id in 1..=WATCHES {
            let created: rpc::WatchResponse = stream.response().await.unwrap();
            assert!(
                created.created && created.watch_id == id && created.events.is_empty(),
                "{created:?}"
            );
            if id < WATCHES {
                stream.request(&watch(&format!("w/{}", id + 1), id + 1)).await;
            }
        }
        for value in ["1", "2"] {
            connection
                .unary::<rpc::PutResponse>("/etcdserverpb.KV/Put", &put("w/2999", value))
                .await
                .unwrap();
            let told: rpc::WatchResponse = stream.response().await.unwrap();
            assert_eq!((told.watch_id, told.events.len()), (2999, 1));
            let event = &told.events[0];
            assert_eq!(event.kv.as_ref().map(|kv| &*kv.value), Some(value.as_bytes()));
            assert_eq!(event.prev_kv.is_some(), value == "2");
        }
        stream.request(&rpc::WatchRequest::Progress(rpc::WatchProgressRequest {})).await;
        let progress: rpc::WatchResponse = stream.response().await.unwrap();
        assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, 3));
        stream.request(&rpc::WatchRequest::Cancel(rpc::WatchCancelRequest { watch_id: 7 })).await;
        let cancelled: rpc::WatchResponse = stream.response().await.unwrap();
        assert!(cancelled.canceled && cancelled.watch_id == 7);
    });
}

/// Only Go's client reassembles fragments. Others would resume after the revision, and miss the
/// rest of it.
#[test]
fn a_revision_is_one_message_unless_fragments_are_requested() {
    let server = Server::start();
    let sizes = [1_200_000, 10, 9000, 1_200_000].into_iter().chain([300; 400]);
    let sizes: Vec<usize> = sizes.collect();
    for (index, bytes) in sizes.iter().enumerate() {
        json::<rpc::PutResponse>(
            &server,
            "/v3/kv/put",
            &put(&format!("a/{index:03}"), vec![b'x'; *bytes]),
        );
    }
    json::<rpc::PutResponse>(&server, "/v3/kv/put", &put("unwatched", "1"));
    let delete =
        rpc::DeleteRangeRequest { key: b"\0".into(), range_end: b"\0".into(), prev_kv: false };
    let deleted: rpc::DeleteRangeResponse = json(&server, "/v3/kv/deleterange", &delete);
    let start_revision = deleted.header.unwrap().revision;
    json::<rpc::PutResponse>(&server, "/v3/kv/put", &put("a/later", "1"));
    run(&server, async |mut connection| {
        for (fragment, prev_kv) in [(false, true), (false, false), (true, true)] {
            let (key, range_end) = (b"a/".into(), b"a0".into());
            let create = rpc::WatchCreateRequest {
                key,
                range_end,
                start_revision,
                prev_kv,
                fragment,
                ..Default::default()
            };
            let first = framed(&proto::encode(&rpc::WatchRequest::Create(create)));
            let mut stream = connection.call("/etcdserverpb.Watch/Watch", &[], first, false).await;
            assert!(stream.response::<rpc::WatchResponse>().await.unwrap().created);
            let mut message: rpc::WatchResponse = stream.response().await.unwrap();
            assert_eq!(message.fragment, fragment);
            let mut events = std::mem::take(&mut message.events);
            while message.fragment {
                message = stream.response().await.unwrap();
                events.append(&mut message.events);
            }
            let deletes = events.iter().filter(|event| event.kind == rpc::EventType::Delete);
            let seen: Vec<_> =
                deletes.map(|event| event.prev_kv.as_ref().map(|prev| prev.value.len())).collect();
            assert_eq!(seen, Vec::from_iter(sizes.iter().map(|bytes| prev_kv.then_some(*bytes))));
        }
    });
}

#[test]
fn leases_are_kept_alive_until_the_client_ends_its_requests() {
    let server = Server::start();
    run(&server, async |mut connection| {
        let grant = rpc::LeaseGrantRequest { ttl: 60, id: 7 };
        connection
            .unary::<rpc::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant)
            .await
            .unwrap();
        let renewal = rpc::LeaseKeepAliveRequest { id: 7 };
        let first = framed(&proto::encode(&renewal));
        let mut stream =
            connection.call("/etcdserverpb.Lease/LeaseKeepAlive", &[], first, false).await;
        for _ in 0..3 {
            let renewed: rpc::LeaseKeepAliveResponse = stream.response().await.unwrap();
            assert_eq!((renewed.id, renewed.ttl), (7, 60));
            stream.request(&renewal).await;
        }
        stream.response::<rpc::LeaseKeepAliveResponse>().await.unwrap();
        stream.requests.send_data(Bytes::new(), true).unwrap();
        let end = stream.response::<rpc::LeaseKeepAliveResponse>().await;
        assert_eq!(end, Err((0, String::new())));
    });
}

/// A client that gives up its place in a queue, by a timeout or by itself, lets the next one in.
#[test]
fn a_lock_that_is_given_up() {
    let server = Server::start();
    let lock = framed(&proto::encode(&rpc::LockRequest { name: b"l".into(), lease: 0 }));
    let path = "/v3lockpb.Lock/Lock";
    run(&server, async |mut connection| {
        let held: rpc::LockResponse = connection.unary_with(path, &[], lock.clone()).await.unwrap();
        let late = connection
            .unary_with::<rpc::LockResponse>(path, &[("grpc-timeout", "100m")], lock.clone())
            .await;
        assert_eq!(late, Err((4, "context deadline exceeded".to_owned())));
        let waiting = Box::pin(connection.unary_with::<rpc::LockResponse>(path, &[], lock.clone()));
        let pause = async {
            smol::Timer::after(Duration::from_millis(200)).await;
            Err((0, "it waits".to_owned()))
        };
        assert_eq!(future::or(waiting, pause).await, Err((0, "it waits".to_owned())));
        let keys = |count: i64| rpc::RangeResponse { count, ..Default::default() };
        let waits = rpc::RangeRequest {
            key: b"l/".into(),
            range_end: b"l0".into(),
            count_only: true,
            ..Default::default()
        };
        // The dropped request has reset its stream; the server then deletes its key.
        while json::<rpc::RangeResponse>(&server, "/v3/kv/range", &waits).count > keys(1).count {
            smol::Timer::after(Duration::from_millis(10)).await;
        }
        let unlock = rpc::UnlockRequest { key: held.key };
        connection.unary::<rpc::UnlockResponse>("/v3lockpb.Lock/Unlock", &unlock).await.unwrap();
        assert!(connection.unary_with::<rpc::LockResponse>(path, &[], lock).await.is_ok());
    });
}

#[test]
fn the_health_service() {
    let server = Server::start();
    run(&server, async |mut connection| {
        let (own, other) =
            (rpc::HealthCheckRequest::default(), rpc::HealthCheckRequest { service: "x".into() });
        let check = "/grpc.health.v1.Health/Check";
        let serving = rpc::HealthCheckResponse { status: rpc::ServingStatus::Serving };
        assert_eq!(connection.unary(check, &own).await.as_ref(), Ok(&serving));
        let unknown = connection.unary::<rpc::HealthCheckResponse>(check, &other).await;
        assert_eq!(unknown, Err((5, "unknown service".to_owned())));
        let first = framed(&proto::encode(&own));
        let mut stream = connection.call("/grpc.health.v1.Health/Watch", &[], first, true).await;
        assert_eq!(stream.response().await.as_ref(), Ok(&serving));
    });
}

/// Clients of etcd ask another member after UNAVAILABLE, and give up after any other end.
#[test]
fn streams_end_when_the_server_stops() {
    let mut server = Server::start();
    let stop = server.take_stop();
    run(&server, async |mut connection| {
        let first = framed(&proto::encode(&watch("a", 1)));
        let mut stream = connection.call("/etcdserverpb.Watch/Watch", &[], first, false).await;
        assert!(stream.response::<rpc::WatchResponse>().await.unwrap().created);
        drop(stop);
        let end = stream.response::<rpc::WatchResponse>().await;
        assert_eq!(end, Err((14, "etcdserver: server stopped".to_owned())));
    });
}

/// Such as `curl --http2-prior-knowledge`.
#[test]
fn http2_is_for_grpc_only() {
    let server = Server::start();
    run(&server, async |mut connection| {
        let request = Request::get("http://127.0.0.1/version").body(()).unwrap();
        let (response, _) = connection.requests.send_request(request, true).unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.status(), 415);
        let text = response.into_body().data().await.unwrap().unwrap();
        assert!(str::from_utf8(&text).unwrap().contains("--http1.1"));
    });
}
