//! Users, roles and passwords, with a running server.

use test_support::http::{Connection, Request};
use test_support::server::Server;

use super::board::Board;

/// Cheap hashes keep commands within their timeout on a busy machine.
fn empty() -> Board {
    Board(Server::new().args(["--bcrypt-cost=4"]).started())
}

fn ready() -> Board {
    let board = empty();
    for command in [
        "user add root:r",
        "user grant-role root root",
        "role add hall",
        "role grant-permission hall readwrite hall/ --prefix",
        "user add alice:a",
        "user grant-role alice hall",
        "put hall/lamp on",
        "put attic/lamp on",
    ] {
        board.ok(&command.split(' ').collect::<Vec<_>>());
    }
    board
}

#[test]
fn the_status_says_when_permissions_may_hide_problems() {
    let board = ready();
    board.ok(&["auth", "enable"]);

    for (user, is_partial) in [("alice:a", true), ("root:r", false)] {
        let json = board.ok(&["--user", user, "status", "-w", "json"]);
        let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
        assert_eq!(json["isPartial"], is_partial, "{user}: {json}");

        let text = board.ok(&["--user", user, "status"]);
        assert_eq!(text.contains("are not checked"), is_partial, "{user}: {text}");
    }
}

#[test]
fn a_user_sees_what_its_roles_permit() {
    let board = ready();
    let (status, output, errors) = board.run(&["auth", "enable"]);
    assert_eq!((status, output.as_str()), (0, "Authentication Enabled\n"), "{errors}");
    assert!(errors.contains("--user NAME:PASSWORD") && errors.contains("access new"), "{errors}");

    let refused = board.refused(&["get", "hall/lamp"]);
    assert!(
        refused.starts_with("Error: etcdserver: user name is empty: authentication is enabled"),
        "{refused}"
    );
    assert_eq!(board.ok(&["--user", "alice:a", "get", "hall/lamp"]), "hall/lamp\non\n");
    assert_eq!(board.ok(&["--user=alice", "--password=a", "put", "hall/lamp", "off"]), "OK\n");
    let denied = "Error: etcdserver: permission denied: the roles of user alice do not permit ";
    for (command, what) in [
        (&["get", "attic/lamp"][..], "reading \"attic/lamp\""),
        (&["put", "attic/lamp", "off"], "writing \"attic/lamp\""),
        (&["get", "attic/", "--prefix"], "reading all keys that begin with \"attic/\""),
        (&["get", "", "--prefix"], "reading all keys"),
        (&["get", "attic", "hall"], "reading all keys from \"attic\" to \"hall\""),
    ] {
        let refused = board.refused(&[&["--user", "alice:a"], command].concat());
        assert_eq!(refused, format!("{denied}{what}\n"));
    }
    let refused = board.refused(&["--user", "alice:b", "get", "hall/lamp"]);
    assert!(refused.contains("authentication failed, invalid user ID or password"), "{refused}");
    let lease = board.ok(&["--user", "root:r", "lease", "grant", "1000"]);
    let lease = lease.split(' ').nth(1).expect("an ID");
    board.ok(&["--user", "root:r", "put", "attic/hidden", "1", "--lease", lease]);
    let refused = board.refused(&["--user", "alice:a", "lease", "revoke", lease]);
    assert!(refused.contains("do not permit access to all keys of the lease"), "{refused}");
    assert!(!refused.contains("hidden"), "{refused}");
    assert!(board.refused(&["--user", "alice:a", "user", "list"]).contains("needs the root role"));
    assert_eq!(board.ok(&["--user", "root:r", "user", "list"]), "alice\nroot\n");

    // Without a terminal, a password is read from standard input, here from a file of another
    // system.
    let file = "\u{feff}new\r\n".as_bytes();
    let (status, output, errors) =
        board.feed(&["--user", "root:r", "user", "passwd", "alice"], file);
    assert_eq!((status, output.as_str()), (0, "Password updated\n"), "{errors}");
    assert!(
        board.refused(&["--user", "alice:a", "get", "hall/lamp"]).contains("authentication failed")
    );
    assert_eq!(board.ok(&["--user", "alice:new", "get", "hall/lamp"]), "hall/lamp\noff\n");

    assert_eq!(board.ok(&["--user", "root:r", "auth", "disable"]), "Authentication Disabled\n");
    assert_eq!(board.ok(&["get", "attic/lamp"]), "attic/lamp\non\n");
}

/// Who can write the data of a board can do anything there.
#[test]
fn a_lost_password_of_root_is_set_anew_on_the_board() {
    let board = ready();
    board.ok(&["auth", "enable"]);
    let passwd = |data_dir: &std::path::Path| {
        let mut command = board.command(&["user", "passwd", "root"]);
        let mut child = command
            .env("SOLDER_DATA_DIR", data_dir)
            .stdin(std::process::Stdio::piped())
            .spawn()
            .expect("it starts");
        std::io::Write::write_all(&mut child.stdin.take().expect("an input"), b"new\n")
            .expect("it reads");
        let output = child.wait_with_output().expect("it ends");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let elsewhere = tempfile::tempdir().expect("a directory");
    let (is_done, errors) = passwd(elsewhere.path());
    assert!(
        !is_done
            && (errors.contains("invalid auth token") || errors.contains("user name is empty")),
        "{errors}"
    );
    let data_dir = board.0.data_dir();
    let (is_done, errors) = passwd(&data_dir);
    assert!(is_done, "{errors}");
    assert!(!data_dir.join("console").exists());
    assert!(board.refused(&["--user", "root:r", "user", "list"]).contains("authentication failed"));
    assert_eq!(board.ok(&["--user", "root:new", "user", "list"]), "alice\nroot\n");
    assert!(board.0.log_tail().contains("root user's password was changed"));
    // The digits are for this call alone.
    std::fs::write(data_dir.join("console"), "0".repeat(32)).expect("room");
    let header = format!("Console {}", "0".repeat(32));
    let headers = [("Authorization".to_owned(), header)];
    let request = Request { headers: &headers, ..Request::get("/kv/hall/lamp") };
    let mut connection = Connection::open(board.0.address()).expect("it listens");
    assert_eq!(connection.call(&request).expect("an answer").status, 401);
}

/// The user that is changed is not the one that logs in.
#[test]
fn roles_are_given_and_taken_by_a_user_that_logs_in() {
    let board = ready();
    board.ok(&["auth", "enable"]);
    let as_root = |command: &[&str]| board.ok(&[&["--user", "root:r"], command].concat());
    assert_eq!(
        as_root(&["user", "revoke-role", "alice", "hall"]),
        "Role hall is revoked from user alice\n"
    );
    assert!(
        board.refused(&["--user", "alice:a", "get", "hall/lamp"]).contains("permission denied")
    );
    assert_eq!(
        as_root(&["user", "grant-role", "alice", "hall"]),
        "Role hall is granted to user alice\n"
    );
    assert_eq!(board.ok(&["--user", "alice:a", "get", "hall/lamp"]), "hall/lamp\non\n");
    for variables in
        [&[("SOLDER_USER", "root:r")][..], &[("SOLDER_USER", "root"), ("SOLDER_PASSWORD", "r")]]
    {
        let mut command = board.command(&["user", "grant-role", "alice", "hall"]);
        let output = command.envs(variables.iter().copied()).output().expect("it runs");
        assert!(
            output.status.success(),
            "{variables:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// As from a script whose variable or file is empty by mistake.
#[test]
fn an_empty_password_changes_nothing() {
    let board = ready();
    let refusal =
        (128, String::new(), "Error: the password is empty, so nothing was changed\n".to_owned());
    for command in [
        &["user", "passwd", "alice"][..],
        &["user", "add", "bob"],
        &["user", "add", "bob", "--new-user-password", ""],
        &["user", "add", "bob:"],
    ] {
        assert_eq!(board.run(command), refusal, "{command:?}");
    }
    assert_eq!(board.ok(&["user", "list"]), "alice\nroot\n");
    board.ok(&["auth", "enable"]);
    assert_eq!(board.ok(&["--user", "alice:a", "get", "hall/lamp"]), "hall/lamp\non\n");
}

#[test]
fn a_permission_for_a_pattern_or_a_directory_is_doubted() {
    let board = ready();
    for (keys, doubt) in [
        (
            &["attic/*"][..],
            "the * in \"attic/*\" is part of the key, not a wildcard. For all keys that start with \"attic/\", use 'attic/' --prefix",
        ),
        (&["attic/*", "--prefix"], "the * in \"attic/*\" is part of the key"),
        (
            &["attic/"],
            "this permission covers only the key \"attic/\". For all keys that start with it, add --prefix",
        ),
        (&["attic/", "--prefix"], ""),
        (&["attic/lamp"], ""),
        (&["attic/", "attic0"], ""),
    ] {
        let (status, output, errors) =
            board.run(&[&["role", "grant-permission", "hall", "read"], keys].concat());
        assert_eq!((status, output.as_str()), (0, "Role hall updated\n"), "{errors}");
        match doubt {
            "" => assert_eq!(errors, "", "{keys:?}"),
            doubt => {
                assert!(errors.starts_with(&format!("Warning: {doubt}")), "{keys:?}: {errors}")
            }
        }
    }
}

#[test]
fn refusals_say_what_helps() {
    let board = empty();
    let refused = |command: &str| board.refused(&command.split(' ').collect::<Vec<_>>());
    assert!(
        refused("auth enable")
            .contains("root user does not exist: add it with `solder user add root`")
    );
    board.ok(&["user", "add", "root:r"]);
    assert!(
        refused("auth enable")
            .contains("does not have root role: run `solder user grant-role root root`")
    );
    board.ok(&["role", "add", "hall"]);
    board.ok(&["role", "grant-permission", "hall", "read", "hall/", "--prefix"]);
    for (command, advice) in [
        ("user add root:x", "user name already exists: `solder user passwd NAME`"),
        ("user get alise", "user name not found: `solder user list`"),
        ("user grant-role root hal", "role name not found: `solder role list`"),
        ("user revoke-role root hall", "role is not granted to the user: `solder user get NAME`"),
        (
            "role revoke-permission hall hall/",
            "permission is not granted to the role: pass exactly the key or range",
        ),
        ("role grant-permission hall read b a", "invalid auth management: the range is empty"),
    ] {
        let told = refused(command);
        assert!(told.contains(advice), "{command}: {told}");
    }
    let (status, _, told) = board.run(&["role", "grant-permission", "hall", "rw", "hall/"]);
    assert!(
        status == 128 && told.contains("invalid permission type: rw. Use read, write or"),
        "{told}"
    );
    board.ok(&["user", "grant-role", "root", "root"]);
    board.ok(&["auth", "enable"]);
    let told = board.refused(&["--user", "root:r", "user", "delete", "root"]);
    assert!(told.contains("the user root and its role are needed while"), "{told}");
    let (status, _, told) = board.run(&["watch", "hall/lamp"]);
    assert!(status == 5 && told.contains("canceled by the server. Log in with --user"), "{told}");
}

#[test]
fn a_user_whose_name_has_a_colon() {
    let board = empty();
    let (status, output, errors) =
        board.run(&["user", "add", "alice:a", "--new-user-password", "a"]);
    assert_eq!((status, output.as_str()), (0, "User alice:a created\n"), "{errors}");
    assert!(
        errors.starts_with("Warning: the user name \"alice:a\" contains a colon, so --user"),
        "{errors}"
    );
    let (status, output, errors) = board.run(&["user", "add", "alice:a"]);
    assert_eq!((status, output.as_str(), errors.as_str()), (0, "User alice created\n", ""));
}
