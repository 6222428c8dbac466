//! Client requests for snapshots and defragmentation.

use std::rc::Rc;

use solder_base::types::Error;
use solder_core::snapshot::{self, Content, SnapshotCursor};

use crate::member::{
    engine::{
        event_loop::{Ask, Engine},
        handle::Member,
    },
    threads::{pins::Pin, reply::Reply, store_thread::StoreJob},
};

const PIECE_BYTES: usize = 32 << 10;

impl Member {
    /// Releases unused disk space, and returns when that is done. Writes continue in the meantime. The error is a
    /// message for the operator.
    pub async fn defragment(&self) -> Result<(), String> {
        if self.engine.is_stopping() {
            return Err(Error::NoLeader.to_string());
        }
        let reply = Reply::new();
        self.engine.ask(Ask::Store(StoreJob::Defragment(reply.clone())));
        reply.get().await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Checks whether `proof` was made with this cluster's CA key (`CaCopy::proof`). Returns `None` if this member does
    /// not have the key.
    pub fn is_of_ca(&self, proof: &[u8]) -> Option<bool> {
        let cluster = self.engine.identity.cluster;
        self.engine.trust.borrow().as_ref().and_then(|tls| tls.is_of_ca(cluster, proof))
    }

    /// Starts a snapshot of the current store, to be read in chunks. Include keys that are hidden from clients only
    /// after `is_of_ca` has returned true.
    pub async fn snapshot(&self, content: Content) -> Result<SnapshotReader, Error> {
        let begin = self.engine.query(move |store_thread| {
            let cursor = SnapshotCursor::begin_with(store_thread.store(), content)?;
            let pin = store_thread.pin(cursor.pinned());
            Ok(Rest { cursor, pin })
        });
        let rest = begin.await?;
        let remaining_bytes = rest.cursor.remaining_bytes();
        Ok(SnapshotReader { engine: self.engine.clone(), rest: Some(rest), remaining_bytes })
    }
}

/// A snapshot that is being read.
pub struct SnapshotReader {
    engine: Rc<Engine>,
    /// `None` after an error, or if a `next` future was dropped.
    rest: Option<Rest>,
    remaining_bytes: u64,
}

struct Rest {
    cursor: SnapshotCursor,
    pin: Pin,
}

impl SnapshotReader {
    /// An estimate of the bytes that are still to come; 0 only at the end.
    pub fn remaining_bytes(&self) -> u64 {
        self.remaining_bytes
    }

    /// Returns the next chunk of at most 32 KiB, or `None` once the snapshot is complete.
    ///
    /// Fails with `Timeout` if the reader was idle for so long that its pin expired. The reader is unusable after an
    /// error, or after a call whose future was dropped.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            let mut rest = self.rest.take().ok_or(Error::Timeout)?;
            let read = self.engine.query(move |store_thread| {
                store_thread.touch(&rest.pin)?;
                let piece = snapshot::next_piece(store_thread.store(), &mut rest.cursor, PIECE_BYTES)?;
                Ok((piece, rest))
            });
            let (piece, rest) = read.await?;
            self.remaining_bytes = rest.cursor.remaining_bytes();
            self.rest = Some(rest);
            // In heavily compacted history, a chunk can be empty although more data follows.
            if piece.as_ref().is_none_or(|piece| !piece.is_empty()) {
                return Ok(piece);
            }
        }
    }
}
