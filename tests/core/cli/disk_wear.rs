//! How much a server writes to its disk, which matters because writes wear out an SD card. The
//! amount appears in a metric and in `solder endpoint status`.

use std::thread;

use serde_json::json;
use tempfile::TempDir;
use test_support::cli::Output;
use test_support::fault::SmallDisk;
use test_support::{Cli, Server, assert_contains, require, wait};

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

fn server_on(disk: &SmallDisk) -> Server {
    Server::new().args([format!("--data-dir={}", disk.path().join("data").display())])
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn the_count_of_the_card_includes_the_journal() {
    let disk = SmallDisk::mount_ext4();
    let server = server_on(&disk).started();
    let synced_bytes = || {
        Cli::new().program("sync").ok(["--file-system", &disk.path().display().to_string()]);
        server.metric("solder_card_written_bytes_total").unwrap() as u64
    };

    let before = synced_bytes();
    server.client().put(b"k", b"v").unwrap();

    // The journal has a block for the WAL's inode, one before it and one after it.
    let blocks = (synced_bytes() - before) / BLOCK_BYTES;
    assert!(blocks >= 4, "{blocks} blocks");
}

#[test]
#[ignore = "needs root and mkfs.ext4"]
fn status_recommends_lazytime_for_a_card_until_it_is_set() {
    let disk = SmallDisk::mount_ext4();
    let mut server = server_on(&disk).started();
    assert_eq!(status_condition_details(&server.cli(), "lazytime-off"), None, "not a card");

    server.kill();
    server.set_env("SOLDER_CARD_ENDURANCE", "30TB");
    server.start();
    let advice = server.wait_for_condition("lazytime-off").to_string();
    assert_contains(&advice, &format!("sudo mount -o remount,lazytime {}", disk.path().display()));

    disk.set_mount_option("lazytime");
    wait::until("the advice has ended", || server.conditions("lazytime-off").is_empty());
}

/// With `lazytime`, ext4 writes the WAL's timestamps late. Nothing else may be late.
#[test]
#[ignore = "needs root and mkfs.ext4"]
fn a_power_cut_loses_no_acknowledged_write_with_lazytime() {
    let mut disk = SmallDisk::mount_ext4();
    // The power cuts also hit flushes and the start of new segments.
    let mut server = server_on(&disk).args("--flush-interval=50ms --wal-segment-bytes=2097152");
    let key = |number: u32| format!("key/{number}").into_bytes();
    let mut acknowledged = 0;

    // The last round only checks the one before it.
    for puts in [1, 20, 300, 70, 450, 1] {
        disk.set_mount_option("lazytime");
        server.start();
        let mut client = server.client();
        for number in 0..acknowledged {
            assert_eq!(client.get(&key(number)).unwrap().kvs.len(), 1, "put {number} is lost");
        }

        thread::scope(|scope| {
            let cut_at = acknowledged + puts;
            // The limit ends the loop even if the power cut fails.
            while acknowledged < cut_at + 1000 && client.put(&key(acknowledged), &[7; 5000]).is_ok()
            {
                acknowledged += 1;
                if acknowledged == cut_at {
                    scope.spawn(|| disk.cut_power());
                }
            }
            assert!(acknowledged >= cut_at, "a put has failed before the power cut");
        });
        server.kill();
        disk.restore_power();
    }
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
