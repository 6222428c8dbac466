//! A server with a handler for many cases, and clients that send raw bytes.

use std::io::Write;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_lite::future::{block_on, or};
use smol::{LocalExecutor, channel as messages};
use solder_server::http::*;
use test_support::http::Connection;

/// Longer than any step takes on a slow machine. A step that reaches this timeout has failed.
pub(crate) const LONG: Duration = Duration::from_secs(20);

pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;

/// A server in a thread of its own.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    stop: messages::Sender<()>,
    thread: Option<JoinHandle<()>>,
    /// One message for each `/watch` or `/flood` whose connection has ended.
    pub(crate) gone: Receiver<()>,
    /// One message for each `/slow` that has reached the handler.
    pub(crate) slow_started: Receiver<()>,
}

impl Server {
    pub(crate) fn start(options: Options) -> Server {
        Server::listen(false, options)
    }

    pub(crate) fn listen(needs_tls: bool, options: Options) -> Server {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), needs_tls).expect("a free port");
        let address = listener.address().tcp().expect("a TCP listener");
        let (stop, stopped) = messages::bounded::<()>(1);
        let (told, gone) = channel();
        let (slow_sender, slow_started) = channel();
        let thread = std::thread::spawn(move || {
            let executor = Rc::new(LocalExecutor::new());
            let stop = async move { _ = stopped.recv().await };
            let handler = Rc::new(Little { told, slow_sender });
            let serving =
                HttpServer::new(options, handler, executor.clone()).serve(vec![listener], stop);
            async_io::block_on(executor.run(serving));
        });
        Server { address, stop, thread: Some(thread), gone, slow_started }
    }

    pub(crate) fn with_limits(limits: Limits) -> Server {
        Server::start(Options { limits, ..Options::default() })
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::open(self.address).expect("the server listens")
    }

    /// Sends everything, closes the sending direction, and returns all answers. A server that
    /// refuses the connection may have closed it before.
    pub(crate) fn ask(&self, request: &[u8]) -> String {
        let mut client = self.connect();
        let _ = client
            .socket()
            .write_all(request)
            .and_then(|()| client.socket().shutdown(Shutdown::Write));
        client.read_to_end()
    }

    pub(crate) fn wish_to_stop(&self) {
        self.stop.try_send(()).expect("it is told once");
    }

    pub(crate) fn wait(&mut self) {
        self.thread.take().expect("it is waited for once").join().expect("no panic");
    }

    /// Stops the server, and returns how long that took.
    pub(crate) fn stop(&mut self) -> Duration {
        let start = Instant::now();
        self.wish_to_stop();
        self.wait();
        start.elapsed()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if self.thread.is_some() && !std::thread::panicking() {
            self.stop();
        }
    }
}

/// Removes the headers that every answer has.
pub(crate) fn without_cors(answer: &str) -> String {
    let standing = "Access-Control-Allow-Headers: accept, content-type, authorization\r\n\
        Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n\
        Access-Control-Allow-Origin: *\r\n";
    answer.replace(standing, "")
}

/// A handler with a route for each case.
struct Little {
    told: Sender<()>,
    slow_sender: Sender<()>,
}

const TEXT: ResponseHead<'static> =
    ResponseHead { status: 200, content_type: "text/plain", headers: &[] };

impl Handler for Little {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        match exchange.path() {
            "/echo" => echo(exchange).await,
            "/ignore" => exchange.reply(TEXT, b"ignored\n").await,
            "/big" => exchange.reply(TEXT, &vec![b'x'; 1 << 20]).await,
            "/empty" => exchange.reply(ResponseHead { status: 204, ..TEXT }, b"").await,
            "/chunks" => chunks(exchange).await,
            "/unfinished" => exchange.start(TEXT).await,
            "/silent" => Ok(()),
            "/watch" => self.watch(exchange).await,
            "/flood" => {
                let result = flood(exchange).await;
                let _ = self.told.send(());
                result
            }
            "/slow" => self.slow(exchange).await,
            "/websocket" => websocket(exchange).await,
            "/split" => {
                let headers = &[("Location", "/\r\nSet-Cookie: a=b\r\n\r\nHTTP/1.1 200 OK")];
                exchange.reply(ResponseHead { status: 301, content_type: "", headers }, b"").await
            }
            _ => describe(exchange).await,
        }
    }

    fn host_names(&self) -> Vec<String> {
        vec!["kitchen".into(), "http://board.example:2379".into()]
    }
}

impl Little {
    /// Responds 300 ms after the server has begun to stop.
    async fn slow(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let _ = self.slow_sender.send(());
        exchange.closed().await;
        pause(300).await;
        exchange.reply(TEXT, b"slow\n").await
    }

    /// Reports each time that the client's end is noticed, until the client disconnects.
    async fn watch(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        exchange.start(TEXT).await?;
        exchange.chunk(b"watching\n").await?;
        // This future is awaited in turns with another one, and cancelled every time.
        for _ in 0..3 {
            or(exchange.closed(), pause(1)).await;
        }
        exchange.closed().await;
        let _ = self.told.send(());
        exchange.chunk(b"gone\n").await?;
        exchange.finish().await
    }
}

async fn echo(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    match exchange.body(BODY_BYTES_MAX).await {
        Ok(body) => exchange.reply(TEXT, &body).await,
        Err(BodyError::Closed) => Err(Closed),
        Err(error) => {
            let status = match error {
                BodyError::TooLarge { .. } => 413,
                BodyError::Busy => 503,
                _ => 400,
            };
            exchange.reply(ResponseHead { status, ..TEXT }, format!("{error}\n").as_bytes()).await
        }
    }
}

async fn chunks(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    exchange.start(TEXT).await?;
    for piece in ["one\n", "", "two\n", &"x".repeat(5000)] {
        exchange.chunk(piece.as_bytes()).await?;
    }
    exchange.finish().await
}

/// Never ends by itself.
async fn flood(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    exchange.start(TEXT).await?;
    let piece = vec![b'x'; 64 * 1024];
    loop {
        exchange.chunk(&piece).await?;
    }
}

async fn pause(time_ms: u64) {
    async_io::Timer::after(Duration::from_millis(time_ms)).await;
}

async fn websocket(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    if !exchange.wants_websocket() {
        return exchange.reply(ResponseHead { status: 400, ..TEXT }, b"no websocket\n").await;
    }
    let mut socket = exchange.websocket(64 * 1024).await?;
    while let Some(message) = socket.receive().await? {
        let text = String::from_utf8_lossy(&message).into_owned();
        if text == "close" {
            break;
        }
        socket.send(&text).await?;
    }
    socket.close().await
}

async fn describe(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let text = format!(
        "{} {} {:?} {:?}\n",
        exchange.method(),
        exchange.path(),
        exchange.query(),
        exchange.header("X-Test").map(String::from_utf8_lossy)
    );
    exchange.reply(TEXT, text.as_bytes()).await
}

/// For WebSocket clients.
pub(crate) fn wait<T>(future: impl Future<Output = T>) -> T {
    block_on(or(async { Some(future.await) }, async {
        async_io::Timer::after(LONG).await;
        None
    }))
    .expect("it took too long")
}
