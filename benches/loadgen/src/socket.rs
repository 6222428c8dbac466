//! A non-blocking socket with buffers, and a connection that runs a protocol on such a socket.

use std::io::{self, ErrorKind, Read, Write};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::Result;
use crate::request::Request;

/// A client's number, and the error if its request failed.
pub type Outcome = (usize, Option<String>);

/// The client's side of a protocol. It does no I/O.
pub trait Protocol {
    fn new(endpoint: &str) -> Self;

    /// Queues a request.
    fn request(&mut self, client: usize, request: &Request);

    /// Appends everything that may be sent now to `output`.
    fn send(&mut self, output: &mut Vec<u8>);

    /// Handles received bytes, and returns how many it consumed. After an error, the connection is
    /// unusable.
    fn receive(&mut self, input: &[u8], outcomes: &mut Vec<Outcome>) -> Result<usize>;

    /// Whether the server is shutting the connection down, and owes no more responses.
    fn is_drained(&self) -> bool;

    /// Prepares for a new connection. Returns the clients whose requests are lost.
    fn reset(&mut self) -> Vec<usize>;
}

pub struct Reactor {
    poll: Poll,
    /// The buffer for all reads.
    scratch: Vec<u8>,
}

impl Reactor {
    pub fn new() -> io::Result<Reactor> {
        Ok(Reactor { poll: Poll::new()?, scratch: vec![0; 256 << 10] })
    }

    pub fn wait(&mut self, events: &mut Events, timeout: std::time::Duration) -> io::Result<()> {
        loop {
            match self.poll.poll(events, Some(timeout)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

pub struct Socket {
    stream: TcpStream,
    pub input: Vec<u8>,
    pub output: Vec<u8>,
}

impl Socket {
    pub fn connect(endpoint: &str, token: usize, reactor: &Reactor) -> io::Result<Socket> {
        let stream = std::net::TcpStream::connect(endpoint)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        reactor.poll.registry().register(
            &mut stream,
            Token(token),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        Ok(Socket { stream, input: Vec::new(), output: Vec::new() })
    }

    /// Appends all available bytes to `input`. The end of the stream is an error.
    pub fn read(&mut self, event: &Event, reactor: &mut Reactor) -> Result<()> {
        loop {
            match self.stream.read(&mut reactor.scratch) {
                Ok(0) => return Err("connection closed".into()),
                Ok(count) => {
                    self.input.extend_from_slice(&reactor.scratch[..count]);
                    // A short read has emptied the socket (epoll(7)), which saves a system call.
                    if count < reactor.scratch.len() && !event.is_read_closed() {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Writes as much of `output` as the socket accepts.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Connects when it has something to send, also after a failure.
pub struct Connection<'a, P> {
    pub protocol: P,
    endpoint: &'a str,
    token: usize,
    socket: Option<Socket>,
}

impl<'a, P: Protocol> Connection<'a, P> {
    pub fn new(endpoint: &'a str, token: usize) -> Self {
        Connection { protocol: P::new(endpoint), endpoint, token, socket: None }
    }

    pub fn read(&mut self, event: &Event, reactor: &mut Reactor, outcomes: &mut Vec<Outcome>) {
        let Some(socket) = &mut self.socket else { return };
        // The last responses can arrive together with the end of the stream.
        let read = socket.read(event, reactor);
        let received = self
            .protocol
            .receive(&socket.input, outcomes)
            .map(|used| drop(socket.input.drain(..used)));
        if received.is_ok() && self.protocol.is_drained() {
            self.close("the server shut the connection down", outcomes);
        } else if let Err(error) = received.and(read) {
            self.close(&error.to_string(), outcomes);
        }
    }

    pub fn flush(&mut self, reactor: &Reactor, outcomes: &mut Vec<Outcome>) {
        if let Err(error) = self.try_flush(reactor) {
            self.close(&error.to_string(), outcomes);
        }
    }

    fn try_flush(&mut self, reactor: &Reactor) -> io::Result<()> {
        if let Some(socket) = &mut self.socket {
            self.protocol.send(&mut socket.output);
            return socket.flush();
        }
        let mut output = Vec::new();
        self.protocol.send(&mut output);
        if output.is_empty() {
            return Ok(());
        }
        self.socket
            .insert(Socket { output, ..Socket::connect(self.endpoint, self.token, reactor)? })
            .flush()
    }

    fn close(&mut self, reason: &str, outcomes: &mut Vec<Outcome>) {
        self.socket = None;
        outcomes.extend(
            self.protocol.reset().into_iter().map(|client| (client, Some(reason.to_owned()))),
        );
    }
}
