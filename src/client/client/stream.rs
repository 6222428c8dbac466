//! Reads a streaming response, which has one JSON document per line.

use super::ClientError;
use super::connection::Connection;
use super::response::to_client_error;
use crate::rpc::{self, Kind, Message, StreamMessage, Value};

/// An open streaming call. Dropping it ends the call.
pub struct Stream {
    connection: Connection,
    /// Received bytes after the last line.
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that were already searched for a newline.
    scanned_bytes: usize,
    ended: bool,
    line_bytes_max: usize,
}

impl Stream {
    pub(super) fn new(connection: Connection, line_bytes_max: usize) -> Stream {
        Stream { connection, buffer: Vec::new(), scanned_bytes: 0, ended: false, line_bytes_max }
    }

    /// The next message; `None` at the end. Cancel-safe.
    pub async fn next<M: Message + Value>(&mut self) -> Result<Option<M>, ClientError> {
        let Some(line) = self.read_line().await? else { return Ok(None) };
        let message: StreamMessage<M> = rpc::decode(&line).map_err(|error| self.broken(error))?;
        match message {
            StreamMessage { error: Some(failure), .. } => Err(to_client_error(failure)),
            StreamMessage { result, .. } => Ok(Some(result.unwrap_or_default())),
        }
    }

    /// Like `next`, for a stream that should never end. If it does, returns an error with the text
    /// `end`.
    pub(super) async fn next_or_fail<M: Message + Value>(
        &mut self,
        end: &str,
    ) -> Result<M, ClientError> {
        self.next().await?.ok_or_else(|| self.broken(end))
    }

    /// The endpoint that sends the stream.
    pub fn endpoint(&self) -> &super::Endpoint {
        &self.connection.endpoint
    }

    /// Returns the next non-empty line. The last line may lack its newline.
    async fn read_line(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        loop {
            if let Some(line) = self.take_line() {
                if !line.trim_ascii().is_empty() {
                    return Ok(Some(line));
                }
                continue;
            }
            if self.ended {
                return Ok(None);
            }
            if self.buffer.len() > self.line_bytes_max {
                return Err(ClientError::TooLarge { bytes_max: self.line_bytes_max });
            }
            let read = self.connection.read_chunk(&mut self.buffer).await;
            self.ended = !read.map_err(|error| self.broken(error))?;
        }
    }

    fn take_line(&mut self) -> Option<Vec<u8>> {
        let end = self.buffer[self.scanned_bytes..].iter().position(|byte| *byte == b'\n');
        let end = match end {
            Some(end) => self.scanned_bytes + end + 1,
            None if self.ended && !self.buffer.is_empty() => self.buffer.len(),
            None => {
                self.scanned_bytes = self.buffer.len();
                return None;
            }
        };
        let rest = self.buffer.split_off(end);
        self.scanned_bytes = 0;
        Some(std::mem::replace(&mut self.buffer, rest))
    }

    fn broken(&self, what: impl ToString) -> ClientError {
        self.connection.broken(what.to_string(), Kind::Read)
    }
}
