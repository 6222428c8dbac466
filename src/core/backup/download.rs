//! Receives a snapshot from a server.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use ring::digest::{Context, SHA256};
use solder_base::input::{SizeStyle, format_size};
use solder_base::types::Bytes;
use solder_cli_base::{CliError, CliResult, Progress};
use solder_client::client::Client;
use solder_client::rpc::SnapshotResponse;
use solder_replica::snapshot::envelope;

use crate::save::write_error;

/// A snapshot ends with the SHA-256 of all preceding bytes.
const HASH_BYTES: usize = 32;

/// A download is synced in pieces of this size. If the file shares an SD card with a running server,
/// a single sync at the end would block the server's writes until the whole file is written.
const SYNC_BYTES: u64 = 1 << 20;

/// Writes the server's snapshot to `output`, and verifies its checksum. `name` describes `output`
/// in errors.
pub async fn receive(
    output: &File,
    name: &Path,
    ca_proof: Option<Bytes>,
    client: &Client,
) -> CliResult {
    let unwritable = |error| write_error(name, &error);
    let mut output = BufWriter::new(SyncingWriter::new(output).map_err(unwritable)?);

    let progress = Progress::start("snapshot");
    let mut stream = match ca_proof {
        Some(proof) => client.snapshot_with_invitations(&proof).await?,
        None => client.snapshot().await?,
    };

    // `tail` holds back the last bytes, which are the checksum if no more follow.
    let mut tail = Vec::new();
    let mut hash = Context::new(&SHA256);
    let mut bytes = 0_u64;
    while let Some(chunk) = stream.next::<SnapshotResponse>().await? {
        // A restore would take the files of a full backup for root's own.
        if bytes == 0 && !envelope::starts_plain_snapshot(&chunk.blob) {
            return Err(CliError::other("the server did not send a snapshot. Check the endpoint"));
        }

        tail.extend_from_slice(&chunk.blob);
        let content_bytes = tail.len().saturating_sub(HASH_BYTES);
        hash.update(tail.drain(..content_bytes).as_slice());
        output.write_all(&chunk.blob).map_err(unwritable)?;

        bytes += chunk.blob.len() as u64;
        progress.set_amount(
            format_size(bytes, SizeStyle::Etcdctl),
            format_size(bytes.saturating_add(chunk.remaining_bytes), SizeStyle::Etcdctl),
        );
    }

    if hash.finish().as_ref() != tail {
        return Err(CliError::other(
            "the snapshot is corrupt or incomplete (checksum mismatch). Try again",
        ));
    }
    output.flush().map_err(unwritable)
}

/// Syncs a regular file after every `SYNC_BYTES`.
struct SyncingWriter<'a> {
    file: &'a File,
    is_regular: bool,
    unsynced_bytes: u64,
}

impl<'a> SyncingWriter<'a> {
    fn new(file: &'a File) -> io::Result<Self> {
        Ok(SyncingWriter { file, is_regular: file.metadata()?.is_file(), unsynced_bytes: 0 })
    }
}

impl Write for SyncingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_regular && self.unsynced_bytes >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }

        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
