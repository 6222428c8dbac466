//! `solder snapshot salvage`. `tests/core/replica/snapshot/salvage.rs` covers the kinds of damage.

use std::fs;

use tempfile::TempDir;
use test_support::files::file_names;
use test_support::{Server, assert_contains};

#[test]
fn a_single_board_loses_only_the_damaged_key() {
    let mut server = Server::new().started();
    let dir = TempDir::new().unwrap();
    let cli = server.cli().current_dir(dir.path());
    let data_dir = server.data_dir();
    let salvage = format!("snapshot salvage rest.db --data-dir {}", data_dir.display());
    cli.ok("put app/lamp on");
    cli.ok("put app/note nobody-reads-this");
    assert_contains(&cli.fails(salvage.as_str()), "already open");

    server.terminate();
    let database = data_dir.join("db/data.mdb");
    let mut bytes = fs::read(&database).unwrap();
    for at in 0..bytes.len() {
        bytes[at] ^= u8::from(bytes[at..].starts_with(b"nobody-reads-this"));
    }
    fs::write(&database, bytes).unwrap();

    let stderr = cli.fails(format!("snapshot save all.db --data-dir {}", data_dir.display()));
    assert_contains(&stderr, "solder snapshot salvage");
    assert!(!cli.run(salvage.as_str()).is_success());
    assert!(file_names(dir.path()).is_empty());

    assert_contains(&cli.ok(format!("{salvage} --give-up")), "app/note");
    fs::remove_dir_all(&data_dir).unwrap();
    cli.ok(format!("snapshot restore rest.db --data-dir {}", data_dir.display()));
    server.start();
    assert_eq!(server.cli().ok("get app/ --prefix"), "app/lamp\non\n");
}
