//! The fuzz target for a connection of a pigpio client. The board's agent has stopped, so each
//! request is parsed and checked, but reaches no line.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_lite::future::block_on;
use futures_lite::{AsyncRead, AsyncWrite};
use solder_device_runtime::AgentHandle;
use solder_device_runtime::pigpio::{PigpioServer, PinBackend};

const REQUEST_BYTES: usize = 16;
const COMMAND_MAX: u32 = 119;
const EXTENSION_BYTES_MAX: u32 = 4096;

/// The commands that write to a line.
const WRITES: [u32; 4] = [4, 5, 8, 37];
/// The commands from here on use files, shells and the like.
const FIRST_UNSERVED_COMMAND: u32 = 100;

/// Serves a client's requests. The first byte of the input chooses the size of each read.
pub fn pigpio_session(data: &[u8]) {
    let Some((&read_size, requests)) = data.split_first() else { return };
    let mut client =
        Client { requests, read_bytes: usize::from(read_size) + 1, responses: Vec::new() };

    let (agent, _) = AgentHandle::new(0);
    let ignores_first_off = read_size % 2 == 1;
    let server = PigpioServer::new(PinBackend::Local(agent), ignores_first_off);
    let _ = block_on(server.serve_stream(&mut client, Default::default));

    let expected = complete_requests(requests);
    assert_eq!(client.responses.len(), expected.len() * REQUEST_BYTES);
    for (request, response) in expected.into_iter().zip(client.responses.as_chunks().0) {
        let [command, p1, p2, result] = words(response);
        assert_eq!([command, p1, p2], request, "the response belongs to another request");

        let must_fail = WRITES.contains(&command) || command >= FIRST_UNSERVED_COMMAND;
        assert!(!must_fail || result.cast_signed() < 0, "{request:?} has succeeded");
    }
}

/// Returns the command and the parameters of each request before the first invalid request.
fn complete_requests(mut bytes: &[u8]) -> Vec<[u32; 3]> {
    let mut requests = Vec::new();
    while let Some((head, rest)) = bytes.split_first_chunk()
        && let [command @ ..=COMMAND_MAX, p1, p2, length @ ..=EXTENSION_BYTES_MAX] = words(head)
        && let Some(rest) = rest.get(length as usize..)
    {
        requests.push([command, p1, p2]);
        bytes = rest;
    }
    requests
}

fn words(bytes: &[u8; REQUEST_BYTES]) -> [u32; 4] {
    std::array::from_fn(|index| u32::from_le_bytes(bytes.as_chunks().0[index]))
}

/// A connection whose client sends its requests, and then closes its sending side.
struct Client<'a> {
    requests: &'a [u8],
    read_bytes: usize,
    responses: Vec<u8>,
}

impl AsyncRead for Client<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let length = buffer.len().min(self.read_bytes);
        Pin::new(&mut self.requests).poll_read(context, &mut buffer[..length])
    }
}

impl AsyncWrite for Client<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.responses.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
