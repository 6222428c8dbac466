//! The request handler that the HTTP tests run against. Each path exercises one feature of the
//! server.

use std::sync::mpsc::Sender;
use std::time::Duration;

use futures_lite::future::or;
use solder_http::{BodyError, Closed, Exchange, Handler, ResponseHead};

const BODY_BYTES_MAX: usize = 1 << 20;

pub(super) struct TestHandler {
    /// Notifies the test that the connection of a `/watch` or `/flood` request has ended.
    pub(super) on_disconnect: Sender<()>,
    /// Notifies the test that a `/slow` request has arrived.
    pub(super) on_slow_request: Sender<()>,
}

const TEXT: ResponseHead<'static> =
    ResponseHead { status: 200, content_type: "text/plain", headers: &[] };

impl Handler for TestHandler {
    async fn handle(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        match exchange.path() {
            "/echo" => echo(exchange).await,
            "/ignore" => exchange.reply(TEXT, b"ignored\n").await,
            "/big" => exchange.reply(TEXT, &vec![b'x'; 1 << 20]).await,
            "/empty" => exchange.reply(ResponseHead { status: 204, ..TEXT }, b"").await,
            "/chunks" => chunks(exchange).await,
            // Two buggy handlers: one never finishes its response, and one never starts it.
            "/unfinished" => exchange.start(TEXT).await,
            "/silent" => Ok(()),
            "/watch" => self.watch(exchange).await,
            "/flood" => {
                let result = flood(exchange).await;
                let _ = self.on_disconnect.send(());
                result
            }
            "/slow" => self.slow(exchange).await,
            "/websocket" => websocket(exchange).await,
            "/split" => {
                // Attempts response splitting through a header value.
                let headers = &[("Location", "/\r\nSet-Cookie: a=b\r\n\r\nHTTP/1.1 200 OK")];
                exchange.reply(ResponseHead { status: 301, content_type: "", headers }, b"").await
            }
            _ => describe(exchange).await,
        }
    }

    /// The names that the server accepts in the `Host` header, besides the machine's own.
    fn host_names(&self) -> Vec<String> {
        vec!["kitchen".into(), "http://board.example:2379".into()]
    }
}

impl TestHandler {
    /// Responds 300 ms after the server has begun to stop.
    async fn slow(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let _ = self.on_slow_request.send(());
        exchange.closed().await;
        sleep_ms(300).await;
        exchange.reply(TEXT, b"slow\n").await
    }

    /// Sends `watching`, waits until the client disconnects or the server stops, and sends
    /// `closed`.
    async fn watch(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        exchange.start(TEXT).await?;
        exchange.chunk(b"watching\n").await?;
        // Real handlers cancel `closed()` whenever an event arrives, so it must be cancel-safe.
        for _ in 0..3 {
            or(exchange.closed(), sleep_ms(1)).await;
        }
        exchange.closed().await;
        let _ = self.on_disconnect.send(());
        exchange.chunk(b"closed\n").await?;
        exchange.finish().await
    }
}

/// Responds with the request body.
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

/// Sends a chunked response. The empty chunk must not end it.
async fn chunks(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    exchange.start(TEXT).await?;
    for chunk in ["one\n", "", "two\n", &"x".repeat(5000)] {
        exchange.chunk(chunk.as_bytes()).await?;
    }
    exchange.finish().await
}

/// Sends chunks until the connection fails.
async fn flood(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    exchange.start(TEXT).await?;
    let chunk = vec![b'x'; 64 * 1024];
    loop {
        exchange.chunk(&chunk).await?;
    }
}

async fn sleep_ms(time_ms: u64) {
    async_io::Timer::after(Duration::from_millis(time_ms)).await;
}

/// Echoes each message as text, until it receives `close`.
async fn websocket(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    if !exchange.wants_websocket() {
        return exchange.reply(ResponseHead { status: 400, ..TEXT }, b"no websocket\n").await;
    }
    // The argument is the size limit for one message.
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

/// Responds with the method, path, query and `X-Test` header of the request.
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
