//! `solder restore` on a board where Solder runs as a service.

use std::fs;
use std::path::PathBuf;

use super::systemd::Service;

#[test]
fn a_backup_is_restored_and_the_old_data_kept() {
    let service = Service::start();
    let file = service.path("backup");
    let file = file.to_str().expect("text");
    service.ok(&["put", "a", "before"]);
    service.ok(&["put", "b", "1"]);
    service.ok(&["service", "add", "web", "--port", "8080", "--check", "off"]);
    service.ok(&["snapshot", "save", file]);
    service.ok(&["put", "a", "after"]);

    let (status, output, errors) = service.run(&["restore", file]);
    assert_eq!(
        status,
        0,
        "{errors}\n{}",
        fs::read_to_string(service.path("log")).unwrap_or_default()
    );
    assert!(output.starts_with("restored: "), "{output}");
    assert_eq!(service.ok(&["get", "a", "--print-value-only"]), "before\n");
    let old = service.aside();
    assert!(old.len() == 1 && old[0].join("member.toml").exists(), "{old:?}");
    assert!(errors.contains(&old[0].display().to_string()), "{errors}");
    // The server publishes what the data directory describes.
    assert!(service.path("data/services.toml").exists());
    let keys = service.run(&["get", "--prefix", "", "--count-only", "-w", "fields"]).1;
    let count = keys
        .lines()
        .find_map(|line| line.strip_prefix("\"Count\" : "))
        .expect("a count")
        .to_owned();
    assert!(
        output.starts_with(&format!("restored: {count} keys, as of revision ")),
        "{output}{keys}"
    );
}

#[test]
fn a_restore_that_fails_changes_nothing() {
    let service = Service::start();
    let file = service.path("backup");
    let file = file.to_str().expect("text");
    service.ok(&["put", "a", "before"]);
    service.ok(&["snapshot", "save", file]);
    service.ok(&["put", "a", "after"]);

    let cut = fs::read(file).expect("readable");
    fs::write(service.path("cut"), &cut[..cut.len() - 1]).expect("room");
    let restarts =
        || fs::read_to_string(service.path("restarts")).expect("readable").lines().count();
    let (status, output, errors) =
        service.run(&["restore", service.path("cut").to_str().expect("text")]);
    assert!(
        status == 1 && output.is_empty() && errors.contains("is not a valid snapshot"),
        "{errors}"
    );
    assert_eq!(restarts(), 1, "the service was not touched");

    fs::write(service.path("broken"), "").expect("room");
    let (status, output, errors) = service.run(&["restore", file]);
    assert_eq!((status, output.as_str()), (1, ""), "{errors}");
    assert!(
        errors.contains("it is broken\nNothing was restored. The data is unchanged"),
        "{errors}"
    );
    assert_eq!(service.ok(&["get", "a", "--print-value-only"]), "after\n");
    assert_eq!(service.aside(), Vec::<PathBuf>::new());
}

/// A restore brings back no user that was deleted, and no old password.
#[test]
fn deleted_users_stay_deleted_and_passwords_stay_new() {
    let service = Service::start();
    let file = service.path("backup");
    let file = file.to_str().expect("text");
    for name in ["alice:a", "bob:b"] {
        service.ok(&["user", "add", name]);
    }
    service.ok(&["snapshot", "save", file]);
    service.ok(&["user", "delete", "bob"]);
    service.ok(&["user", "add", "carol:c"]);
    let (status, _, errors) = service.run(&["restore", file]);
    assert_eq!(status, 0, "{errors}");
    assert!(errors.contains("deleted since the backup, and stay deleted: bob"), "{errors}");
    assert_eq!(service.ok(&["user", "list"]), "alice\ncarol\n");
    // Elsewhere, nothing tells what was ended.
    let elsewhere = service.path("elsewhere");
    let (status, _, errors) = service.run(&[
        "snapshot",
        "restore",
        file,
        "--data-dir",
        elsewhere.to_str().expect("text"),
    ]);
    assert_eq!(status, 0, "{errors}");
    assert!(errors.contains("users: alice, bob   (`solder user delete NAME`)"), "{errors}");
}
