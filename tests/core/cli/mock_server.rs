//! A mock HTTP server that sends a fixed list of replies, and records the requests.
//!
//! It does not look at a request: the first request gets the first reply, and so on. Tests use it
//! for responses that a real server rarely sends, and for connections that break at a chosen point.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::Value;
use test_support::{Cli, wait};

/// What the server does with one request.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    /// Sends this status and body. `127.0.0.1:PORT` in the body becomes the server's address.
    Response { status: u16, body: String },
    /// Sends this status and body, and names the class of the error as Solder does.
    #[cfg(feature = "gpio")]
    ClassifiedError { status: u16, class: &'static str, body: String },
    /// Sends these chunks of a streamed body, and closes the connection before the body has ended.
    BrokenStream(Vec<String>),
    /// Sends these chunks of a streamed body, and keeps the connection open.
    OpenStream(Vec<String>),
    /// Sends a complete streamed body, but holds back the last chunk until `may_finish` is set.
    GatedStream { chunks: Vec<String>, may_finish: Arc<AtomicBool> },
    /// Closes the connection without a response.
    Disconnect,
}

impl Reply {
    pub(crate) fn ok(body: Value) -> Reply {
        Reply::Response { status: 200, body: body.to_string() }
    }

    pub(crate) fn error(status: u16, body: Value) -> Reply {
        Reply::Response { status, body: body.to_string() }
    }
}

/// A request that the server has received.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReceivedRequest {
    pub path: String,
    pub body: String,
}

/// The mock server. It runs until the test program exits.
pub(crate) struct MockServer {
    pub address: SocketAddr,
    script: Arc<Mutex<Script>>,
}

/// All connections share one script, because a client may leave a connection idle and open another.
struct Script {
    replies: VecDeque<Reply>,
    requests: Vec<ReceivedRequest>,
}

impl MockServer {
    /// Starts a server on a free port. After the last reply, it uses [`Reply::Disconnect`].
    pub(crate) fn with_replies(replies: Vec<Reply>) -> MockServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let script = Arc::new(Mutex::new(Script { replies: replies.into(), requests: Vec::new() }));

        let shared_script = script.clone();
        thread::spawn(move || accept_connections(&listener, &shared_script));
        MockServer { address, script }
    }

    /// Runs commands against this server.
    pub(crate) fn cli(&self) -> Cli {
        Cli::new().endpoint(self.address)
    }

    /// Returns the requests so far, in the order of their arrival.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.script.lock().unwrap().requests.clone()
    }
}

impl Script {
    /// Records a request, and returns the reply to it.
    fn next_reply(&mut self, request: ReceivedRequest) -> Reply {
        self.requests.push(request);
        self.replies.pop_front().unwrap_or(Reply::Disconnect)
    }
}

fn accept_connections(listener: &TcpListener, script: &Arc<Mutex<Script>>) {
    for stream in listener.incoming() {
        let stream = stream.unwrap();
        let script = script.clone();
        // An I/O error only means that the client has closed the connection.
        thread::spawn(move || serve_connection(&stream, &script));
    }
}

/// Serves requests until the connection should be closed.
fn serve_connection(mut stream: &TcpStream, script: &Mutex<Script>) -> io::Result<()> {
    let address = stream.local_addr()?.to_string();
    let mut reader = BufReader::new(stream);
    loop {
        let request = read_request(&mut reader)?;
        let reply = script.lock().unwrap().next_reply(request);

        match reply {
            Reply::Response { status, body } => {
                let body = body.replace("127.0.0.1:PORT", &address);
                let length = body.len();
                write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}")?;
            }
            #[cfg(feature = "gpio")]
            Reply::ClassifiedError { status, class, body } => {
                let headers = format!("Solder-Error: {class}\r\nContent-Length: {}", body.len());
                write!(stream, "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}")?;
            }
            Reply::BrokenStream(chunks) => return begin_stream(stream, &chunks),
            Reply::OpenStream(chunks) => {
                begin_stream(stream, &chunks)?;
                loop {
                    thread::park();
                }
            }
            Reply::GatedStream { chunks, may_finish } => {
                let (last, earlier) = chunks.split_last().unwrap();
                begin_stream(stream, earlier)?;
                wait::until("the response may finish", || may_finish.load(Ordering::SeqCst));
                write_chunk(stream, last)?;
                // An empty chunk ends the body.
                return write_chunk(stream, "");
            }
            Reply::Disconnect => return Ok(()),
        }
    }
}

fn read_request(reader: &mut BufReader<&TcpStream>) -> io::Result<ReceivedRequest> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let path = head.split(' ').nth(1).unwrap();
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();

    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body)?;
    Ok(ReceivedRequest { path: path.to_owned(), body: String::from_utf8(body).unwrap() })
}

/// Sends the head of a chunked response, and its first chunks.
fn begin_stream(mut stream: &TcpStream, chunks: &[String]) -> io::Result<()> {
    write!(stream, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")?;
    for chunk in chunks {
        write_chunk(stream, chunk)?;
    }
    Ok(())
}

fn write_chunk(mut stream: &TcpStream, chunk: &str) -> io::Result<()> {
    write!(stream, "{:x}\r\n{chunk}\r\n", chunk.len())
}
