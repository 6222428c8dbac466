//! Reads streamed responses, such as those of a watch.

use std::io::{self, Read};
use std::time::Duration;

use super::{Connection, Framing, Request, framing};

/// A response with one message on each line. It may never end, or it may be a single error.
pub struct Stream {
    connection: Connection,
    status: u16,
    chunked: bool,
    /// Received bytes that have not been returned as messages yet.
    rest: Vec<u8>,
    /// Whether the whole body has been received. `rest` may still hold messages.
    ended: bool,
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
        let chunked = matches!(framing(&headers)?, Framing::Chunked);
        let mut stream = Stream {
            connection,
            status,
            chunked,
            rest: Vec::new(),
            ended: false,
            chunks: 0,
            messages: 0,
        };
        // A body with a `Content-Length` is not a stream but a single response, such as an error.
        // Read all of it now.
        if let Framing::Length(bytes) = framing(&headers)? {
            stream.rest.resize(bytes, 0);
            stream.connection.reader.read_exact(&mut stream.rest)?;
            stream.ended = true;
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
        self.rest.is_empty() && self.chunks == self.messages
    }

    /// Returns the next line, or `None` at the regular end of the response.
    pub fn message(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                let line = line.trim_ascii();
                if !line.is_empty() {
                    self.messages += 1;
                    // This panics if the line does not match Solder's OpenAPI description.
                    self.connection.check_body(line);
                    return Ok(Some(line.to_vec()));
                }
            } else if self.ended {
                let line = std::mem::take(&mut self.rest);
                return Ok((!line.trim_ascii().is_empty()).then(|| line.trim_ascii().to_vec()));
            } else {
                self.fill_buffer()?;
            }
        }
    }

    fn fill_buffer(&mut self) -> io::Result<()> {
        if self.chunked {
            match self.connection.read_chunk()? {
                Some(chunk) => {
                    self.chunks += 1;
                    self.rest.extend_from_slice(&chunk);
                }
                None => self.ended = true,
            }
            return Ok(());
        }
        let mut bytes = [0; 4096];
        let read = self.connection.reader.read(&mut bytes)?;
        self.ended = read == 0;
        self.rest.extend_from_slice(&bytes[..read]);
        Ok(())
    }
}
