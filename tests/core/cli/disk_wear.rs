//! How much a server writes to its disk, which matters because writes wear out an SD card. The
//! amount appears in a metric and in `solder endpoint status`.

use serde_json::json;
use tempfile::TempDir;
use test_support::cli::Output;
use test_support::{Cli, Server, assert_contains, require};

use super::helpers::solder_as_etcdctl;
use super::inspect::status_condition_details;
use super::mock_server::{MockServer, Reply};

const BLOCK_BYTES: u64 = 4096;

/// The summary that the mock server puts in its status.
const WEAR_TEXT: &str = "written to the card: 7 bytes a day";

/// Reads the metric. The server omits it if the data directory is not on a disk.
fn written_bytes(server: &Server) -> Option<u64> {
    server.metric("solder_disk_written_bytes_total").map(|bytes| bytes as u64)
}

/// The metric counts the bytes that the WAL and database threads pass to the kernel. It must not
/// use the kernel's own counter, `write_bytes`. That counter adds whole folios (groups of pages in
/// the page cache), and can report 2 MB for one 4 KiB block. The upper bound would detect that.
#[test]
#[ignore = "needs TMPDIR on a disk"]
fn the_metric_counts_about_one_block_for_each_put() {
    const PUTS: u64 = 200;
    let server = Server::new().started();
    let Some(bytes_before) = written_bytes(&server) else {
        // In that case, `solder status` must warn about the storage.
        assert!(status_condition_details(&server.cli(), "storage-unsafe").is_some());
        require::missing("a temporary directory on a disk", "Set TMPDIR to such a directory");
    };

    // The WAL is written in whole blocks, however small the entry is. Each put waits for its
    // response, so no two puts can share a write. That gives the lower bound of one block for each.
    let mut client = server.client();
    for _ in 0..PUTS {
        client.put(b"k", b"v").unwrap();
    }

    let blocks = (written_bytes(&server).unwrap() - bytes_before) / BLOCK_BYTES;
    assert!((PUTS..2 * PUTS).contains(&blocks), "{blocks} blocks");
}

/// Starts a mock server that responds to one status request.
fn server_that_reports_wear() -> MockServer {
    let status = json!({
        "header": { "member_id": "10" },
        "version": "3.5.30",
        "leader": "10",
        "wear": { "bytesPerDay": "7", "text": WEAR_TEXT },
    });
    MockServer::with_replies(vec![Reply::ok(status)])
}

/// Runs `endpoint status`. Scripts parse its standard output, so that must never mention the wear.
fn endpoint_status(cli: &Cli, server: &MockServer, format: &str) -> Output {
    let output = cli.run(format!("endpoint status -w {format} --endpoints={}", server.address));
    assert_contains(&output.stdout, "3.5.30");
    assert!(!output.stdout.contains("7 bytes"), "{output:?}");
    output
}

#[test]
fn formats_for_people_show_the_wear_on_standard_error() {
    for format in ["simple", "table"] {
        let server = server_that_reports_wear();

        let output = endpoint_status(&Cli::new(), &server, format);

        assert_eq!(output.stderr, format!("{}: {WEAR_TEXT}\n", server.address), "{format}");
    }
}

#[test]
fn formats_for_programs_and_etcdctl_mode_omit_the_wear() {
    let dir = TempDir::new().unwrap();

    for (cli, format) in
        [(Cli::new(), "json"), (Cli::new(), "fields"), (solder_as_etcdctl(dir.path()), "simple")]
    {
        let output = endpoint_status(&cli, &server_that_reports_wear(), format);

        assert_eq!(output.stderr, "", "{format}");
    }
}
