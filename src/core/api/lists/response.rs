//! A list as an HTTP response, which is sent in pieces.

use std::future;

use serde::Serialize;
use solder_base::pieces::{Disconnected, Rows, Sink};
use solder_base::signal::Boxed;
use solder_http::{Closed, Exchange, ResponseHead};

use super::memory::{HELD_BYTES_MAX, SharedList};
use crate::codec::text::{NO_SNIFF, NO_STORE, json_head, json_text};

/// The HTTP server counts a blocked piece as unsent data of its connection. All connections of a
/// small board together must stay below the server's limit, at which other responses wait.
const PIECE_BYTES: usize = 12 << 10;

#[derive(PartialEq)]
pub struct List {
    status: u16,
    content_type: String,
    headers: Vec<(String, String)>,
    pub(super) body: ListBody,
}

pub enum ListBody {
    Encoded(Box<[u8]>),
    /// Encoded for each client, while it is sent.
    Rows(Box<dyn Rows>),
}

impl List {
    pub fn new(head: ResponseHead<'_>, body: impl Into<ListBody>) -> List {
        let headers = head.headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        List {
            status: head.status,
            content_type: head.content_type.to_owned(),
            headers: headers.collect(),
            body: body.into(),
        }
    }

    /// JSON that must not be cached.
    pub fn json(value: &impl Serialize) -> List {
        List::json_text(json_text(value))
    }

    pub(crate) fn json_text(json: String) -> List {
        List::new(json_head(&[NO_STORE, NO_SNIFF]), json)
    }

    /// JSON with a final line break, for users of curl.
    pub fn json_line(json: String) -> List {
        List::new(json_head(&[NO_SNIFF]), json + "\n")
    }

    /// Encodes the rows once for all clients, unless the result is too large to hold. Rows may
    /// repeat data, so a result can be many times larger than the keys that it is built from.
    pub async fn encode_rows(mut self) -> List {
        let ListBody::Rows(rows) = &self.body else { return self };

        let mut buffer = BoundedBuffer(Vec::new());
        let written = rows.write(&mut buffer).await;
        if let Ok(last_piece) = written {
            buffer.0.extend(last_piece);
            self.body = ListBody::Encoded(buffer.0.into());
        }
        self
    }

    /// Sends the list as the whole response. If a stream has already started, appends the body to it.
    pub async fn send(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        Box::pin(self.send_pieces(exchange, None)).await
    }

    pub(super) async fn send_pieces(
        &self,
        exchange: &mut Exchange<'_>,
        shared: Option<&SharedList>,
    ) -> Result<(), Closed> {
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let head = ResponseHead {
            status: self.status,
            content_type: &self.content_type,
            headers: &headers,
        };
        let is_appended = exchange.has_responded();
        let mut writer = PieceWriter { exchange, head, is_appended, shared };

        match &self.body {
            ListBody::Encoded(bytes) => {
                if bytes.len() > PIECE_BYTES && !is_appended {
                    writer.exchange.start_sized(head, bytes.len()).await?;
                }

                let mut pieces = bytes.chunks(PIECE_BYTES);
                let last_piece = pieces.next_back().unwrap_or_default();
                for piece in pieces {
                    writer.write(piece).await?;
                }
                writer.finish(last_piece).await
            }
            ListBody::Rows(rows) => {
                let last_piece = rows.write(&mut writer).await.map_err(|Disconnected| Closed)?;
                writer.finish(&last_piece).await
            }
        }
    }
}

impl ListBody {
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            ListBody::Encoded(bytes) => bytes.len(),
            // The rows may keep an old version of the whole catalog in memory.
            ListBody::Rows(_) => HELD_BYTES_MAX,
        }
    }
}

impl From<String> for ListBody {
    fn from(text: String) -> ListBody {
        ListBody::Encoded(text.into_bytes().into())
    }
}

/// Rows cannot be compared, so they equal nothing.
impl PartialEq for ListBody {
    fn eq(&self, other: &ListBody) -> bool {
        matches!((self, other), (ListBody::Encoded(left), ListBody::Encoded(right)) if left == right)
    }
}

struct PieceWriter<'a, 'x> {
    exchange: &'a mut Exchange<'x>,
    head: ResponseHead<'a>,
    /// The response continues after the list.
    is_appended: bool,
    shared: Option<&'a SharedList>,
}

impl PieceWriter<'_, '_> {
    async fn write(&mut self, piece: &[u8]) -> Result<(), Closed> {
        self.exchange.ensure_started(self.head).await?;
        self.exchange.chunk(piece).await?;
        if let Some(shared) = self.shared {
            shared.finish_piece(piece.len()).await;
        }
        Ok(())
    }

    async fn finish(&mut self, last_piece: &[u8]) -> Result<(), Closed> {
        if !self.exchange.has_responded() {
            return self.exchange.reply(self.head, last_piece).await;
        }

        self.write(last_piece).await?;
        if self.is_appended { Ok(()) } else { self.exchange.finish().await }
    }
}

impl Sink for PieceWriter<'_, '_> {
    fn send(&mut self, piece: Vec<u8>) -> Boxed<'_, Result<(), Disconnected>> {
        Box::pin(async move {
            self.write(&piece).await.map_err(|Closed| Disconnected)?;

            drop(piece);
            self.exchange.backpressure().wait().await;
            Ok(())
        })
    }
}

/// Collects pieces, and fails when they exceed `HELD_BYTES_MAX`.
struct BoundedBuffer(Vec<u8>);

impl Sink for BoundedBuffer {
    fn send(&mut self, piece: Vec<u8>) -> Boxed<'_, Result<(), Disconnected>> {
        self.0.extend(piece);
        let result = if self.0.len() <= HELD_BYTES_MAX { Ok(()) } else { Err(Disconnected) };
        Box::pin(future::ready(result))
    }
}
