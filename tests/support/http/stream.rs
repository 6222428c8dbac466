//! Reads streamed responses, such as those of a watch.

use std::io::{self, Read};
use std::time::Duration;

use super::{Connection, Framing, Request};

/// A response with one message on each line. It may never end, or it may be a single error.
pub struct Stream {
    connection: Connection,
    status: u16,
    is_chunked: bool,
    /// Received bytes that have not been returned as messages yet.
    buffer: Vec<u8>,
    /// Whether the whole body has been received. `buffer` may still hold messages.
    has_ended: bool,
    /// The numbers of received chunks and returned messages, for `has_one_message_per_chunk`.
    chunks: u64,
    messages: u64,
}

impl Stream {
    /// Sends the request and waits for the head of the response. etcd sends the head only with the
    /// first message.
    pub fn open(mut connection: Connection, request: &Request<'_>) -> io::Result<Stream> {
        connection.write_request(request)?;
        let (status, headers) = connection.read_head()?;
        let framing = Framing::from_headers(&headers)?;
        let mut stream = Stream {
            connection,
            status,
            is_chunked: matches!(framing, Framing::Chunked),
            buffer: Vec::new(),
            has_ended: false,
            chunks: 0,
            messages: 0,
        };
        // A body with a `Content-Length` is not a stream but a single response, such as an error.
        // Read all of it now.
        if let Framing::Length(bytes) = framing {
            stream.buffer.resize(bytes, 0);
            stream.connection.reader.read_exact(&mut stream.buffer)?;
            stream.has_ended = true;
        }
        Ok(stream)
    }

    pub fn status(&self) -> u16 {
        self.status
    }

    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.connection.set_timeout(timeout)
    }

    /// Returns whether each message so far was exactly one chunk, including its newline.
    pub fn has_one_message_per_chunk(&self) -> bool {
        self.buffer.is_empty() && self.chunks == self.messages
    }

    /// Returns the next line, or `None` at the regular end of the response.
    pub fn message(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                let line = line.trim_ascii();
                if !line.is_empty() {
                    self.messages += 1;
                    self.connection.openapi.check_body(line);
                    return Ok(Some(line.to_vec()));
                }
            } else if self.has_ended {
                // The last line may lack its newline.
                let line = std::mem::take(&mut self.buffer).trim_ascii().to_vec();
                return Ok(if line.is_empty() { None } else { Some(line) });
            } else {
                self.fill_buffer()?;
            }
        }
    }

    fn fill_buffer(&mut self) -> io::Result<()> {
        if self.is_chunked {
            match self.connection.read_chunk()? {
                Some(chunk) => {
                    self.chunks += 1;
                    self.buffer.extend_from_slice(&chunk);
                }
                None => self.has_ended = true,
            }
            return Ok(());
        }
        let mut bytes = [0; 4096];
        let read = self.connection.reader.read(&mut bytes)?;
        self.has_ended = read == 0;
        self.buffer.extend_from_slice(&bytes[..read]);
        Ok(())
    }
}
