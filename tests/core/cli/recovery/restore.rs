//! `solder restore` on a single board. It keeps the old data, and rolls back if anything fails.
//!
//! A `Service` is a real server under a simulated systemd. Its own first start counts in
//! `start_count`. `data_backups` lists the copies of the old data directory that a restore has
//! kept.

use std::fs;

use test_support::{Server, Service, assert_contains, golden};

use super::{restore_backup, save_backup, value_of};
use crate::cli::inspect::current_revision;

#[test]
fn restores_a_backup_and_keeps_the_old_data() {
    let service = Service::start();
    let cli = service.cli();
    cli.ok("put a before");
    cli.ok("put b 1");
    cli.ok("service add web --port 8080 --check off");
    cli.ok("service add wiki --port 8081 --check off");
    let backup = save_backup(&service, "backup");
    let saved_keys = cli.json("get '' --prefix")["count"].clone();
    cli.ok("service remove wiki");
    cli.ok("put a after");

    let output = cli.run(["restore", &backup, "-w", "json"]);

    assert!(output.is_success(), "{output:?}");
    assert_eq!(value_of(&service, "a"), "before");
    // The result reports the number of restored keys.
    assert_eq!(output.json()["keys"], saved_keys);

    // The list of local services is carried over, so that the server publishes `web` again.
    assert!(service.path("data/services.toml").exists());
    assert!(!output.stderr.contains("service add web"), "{output:?}");
    assert_contains(&output.stderr, "solder service add wiki --port 8081");

    let old_data = service.data_backups();
    assert_eq!(old_data.len(), 1);
    assert!(old_data[0].join("member.toml").exists());
    assert_contains(&output.stderr, old_data[0].to_str().unwrap());
}

#[test]
#[ignore = "slow"]
fn watches_and_mirrors_notice_every_restore() {
    let service = Service::start();
    let cli = service.cli();
    let copy = Server::new().started();
    let mirror = format!("mirror --to http://{} --prefix=s/ --once", copy.address());
    let backup = save_backup(&service, "backup");

    for _ in 0..2 {
        cli.ok("put s/new 1");
        cli.ok(format!("{mirror} --overwrite"));
        let seen = current_revision(&cli);

        restore_backup(&service, &backup);

        assert!(current_revision(&cli) > seen);
        let watch = cli.run(format!("watch s/new --rev={}", seen + 1));
        assert_contains(&watch.stderr, "compacted");
        // The mirror must not delete the only copy of the key.
        assert_contains(&cli.fails(mirror.as_str()), "Nothing was changed");
    }
}

#[test]
fn rejects_a_truncated_backup_without_restarting_the_service() {
    let service = Service::start();
    let backup = save_backup(&service, "backup");
    let bytes = fs::read(&backup).unwrap();
    fs::write(&backup, &bytes[..bytes.len() - 1]).unwrap();

    let stderr = service.cli().fails(["restore", &backup]);

    // The offset depends on what the server has written at startup.
    let (error, _) = stderr.split_once(" (offset").unwrap();
    golden::assert_message("error", error);
    assert_eq!(service.start_count(), 1);
    assert!(service.data_backups().is_empty());
}

#[test]
#[ignore = "slow"]
fn rolls_back_if_the_service_fails_to_start() {
    let service = Service::start();
    service.cli().ok("put a before");
    let backup = save_backup(&service, "backup");
    service.cli().ok("put a after");
    service.fail_next_start();

    let stderr = service.cli().fails(["restore", &backup]);

    golden::assert_message("error", &stderr);
    assert_eq!(value_of(&service, "a"), "after");
    assert!(service.data_backups().is_empty());
}
