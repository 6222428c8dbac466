//! Root runs commands on a data directory in which the service's user has planted links.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::Path;

use test_support::{Cli, Server, assert_contains, require};

pub(super) const OWNER: u32 = 1234;

/// The modes of a parent directory that the owner can enter, and of one like `/root`.
const PARENT_MODES: [u32; 2] = [0o755, 0o700];

/// Returns a stopped server whose data belongs to `OWNER`, and runs commands next to that data.
fn stopped_server(parent_mode: u32) -> (Server, Cli) {
    require::root("to change the owner of files");
    let mut server = Server::new().started();
    server.cli().ok("put lamp on");
    server.terminate();

    give_to_another_user(&server.data_dir());
    fs::set_permissions(server.dir(), Permissions::from_mode(parent_mode)).unwrap();
    let cli = server.cli().current_dir(server.dir());
    (server, cli)
}

pub(super) fn give_to_another_user(path: &Path) {
    lchown(path, Some(OWNER), Some(OWNER)).unwrap();
    for entry in fs::read_dir(path).into_iter().flatten() {
        give_to_another_user(&entry.unwrap().path());
    }
}

/// Moves a file to `private`, where only root can use it, and leaves a link in its place.
fn replace_with_link(server: &Server, name: &str) {
    let private = server.path("private");
    fs::rename(server.path(name), &private).unwrap();
    lchown(&private, Some(0), Some(0)).unwrap();
    fs::set_permissions(&private, Permissions::from_mode(0o700)).unwrap();

    symlink(&private, server.path(name)).unwrap();
    lchown(server.path(name), Some(OWNER), Some(OWNER)).unwrap();
}

#[test]
#[ignore = "needs root"]
fn commands_follow_a_link_to_the_owners_files_and_keep_their_owner() {
    for mode in PARENT_MODES {
        let (server, cli) = stopped_server(mode);
        fs::rename(server.path("data/wal"), server.path("disk")).unwrap();
        symlink("../disk", server.path("data/wal")).unwrap();

        cli.ok("wal verify data");
        cli.ok("defrag --data-dir data");
        cli.ok("snapshot save saved --data-dir data");
        cli.ok("recover --save salvaged --data-dir data");

        for (name, owner) in [("data/db/data.mdb", OWNER), ("saved", 0), ("salvaged", 0)] {
            assert_eq!(fs::metadata(server.path(name)).unwrap().uid(), owner, "{name}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn root_does_not_write_through_a_link() {
    for mode in PARENT_MODES {
        let (server, cli) = stopped_server(mode);
        replace_with_link(&server, "data/LOCK");
        fs::write(server.path("private"), "unchanged").unwrap();

        cli.fails("defrag --data-dir data");

        assert_eq!(fs::read_to_string(server.path("private")).unwrap(), "unchanged");
    }
}

#[test]
#[ignore = "needs root"]
fn root_does_not_read_through_a_link() {
    for mode in PARENT_MODES {
        let (server, cli) = stopped_server(mode);
        replace_with_link(&server, "data/db/data.mdb");
        cli.fails("snapshot save saved --data-dir data");
        cli.fails("recover --yes --save salvaged --data-dir data");

        fs::rename(server.path("private"), server.path("data/db/data.mdb")).unwrap();
        replace_with_link(&server, "data/wal");
        cli.fails("wal dump data");
        assert_contains(&cli.fails("wal dump data/wal/"), "another user's file");
    }
}

/// A container that runs as root may use a volume that another user has created.
#[test]
#[ignore = "needs root"]
fn root_can_use_its_own_store_in_another_users_directory() {
    require::root("to change the owner of files");
    let mut server = Server::new().started();
    server.terminate();
    lchown(server.data_dir(), Some(OWNER), Some(OWNER)).unwrap();

    server.cli().current_dir(server.dir()).ok("defrag --data-dir data");
}

#[test]
fn a_snapshot_is_not_written_through_a_link() {
    let mut server = Server::new().started();
    let cli = server.cli().current_dir(server.dir());
    for name in ["saved.part", "saved.partial"] {
        symlink("private", server.path(name)).unwrap();
    }

    assert_contains(&cli.run("snapshot save saved").stderr, "is a link");
    server.terminate();
    assert_contains(&cli.fails("snapshot save saved --data-dir data"), "is a link");

    assert!(!server.path("private").exists());
}
