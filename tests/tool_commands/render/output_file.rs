//! How `solder render TEMPLATE OUTPUT` replaces its output file. The command fills the Jinja
//! template `in.j2` with keys from the store, and keeps following them unless it has `--once`.
//!
//! For each change, it writes the file, runs the `--check` command, and runs the `--reload`
//! command. If either command fails, it restores the previous content.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};

use rustix::fs::{FlockOperation, XattrFlags, flock, getxattr, removexattr, setxattr};
use rustix::io::Errno;
use test_support::golden::assert_message;
use test_support::{assert_contains, require, wait};

use super::RenderFixture;
use crate::cli::helpers::wait_for_stderr;
use crate::cli::inspect::{
    status_condition_details, wait_for_end_of_condition, wait_for_status_condition,
};

/// Renders `out` for a fake program. A reload copies `out` to `loaded`, or fails if the file
/// `broken` exists.
const RENDER_AND_RELOAD: &str = "render in.j2 out --min-interval=0 \
    --reload '[ ! -e broken ] || { echo no socket; exit 3; }; cp out loaded'";

/// Part of the log line about a successful update.
const RELOADED_MARKER: &str = "was written and reloaded";

#[track_caller]
fn wait_for_file(fixture: &RenderFixture, name: &str, content: &str) {
    wait::until(&format!("{name} contains {content:?}"), || {
        fixture.read_file_or_empty(name) == content
    });
}

/// Creates a fixture whose template renders as `new`. `out` is a symbolic link to the file `real`,
/// which contains `old`.
fn fixture_with_linked_output() -> RenderFixture {
    let fixture = RenderFixture::with_template("new");
    fixture.write_file("real", "old");
    symlink("real", fixture.path("out")).unwrap();
    fixture
}

#[test]
#[ignore = "slow"]
fn a_failed_reload_is_rolled_back_reported_and_retried() {
    let fixture = RenderFixture::with_template("{{ get('port') }}");
    let cli = fixture.cli();

    // The command reports the missing key, and waits for it.
    let render = cli.spawn(RENDER_AND_RELOAD);
    wait_for_stderr(&render, r#"key "port""#);
    fixture.put_key("port", "80");
    wait_for_stderr(&render, RELOADED_MARKER);

    // The status shows the reload's exit status and output, and the file is rolled back.
    fixture.write_file("broken", "");
    fixture.put_key("port", "81");
    wait::until("the status reports the failure", || {
        let details = status_condition_details(&cli, "task-failed").unwrap_or_default();
        details.contains("(exit status 3): no socket") && cli.run("status").code == Some(1)
    });
    // The report has the board's name, because boards from one image share a host name.
    assert_eq!(wait_for_status_condition(&cli, "task-failed")["subject"], "on kitchen");
    wait_for_file(&fixture, "out", "80");

    fs::remove_file(fixture.path("broken")).unwrap();
    wait_for_file(&fixture, "loaded", "81");
    wait_for_end_of_condition(&cli, "task-failed");

    assert!(render.terminate().is_success());
    // The command has left no temporary files in the directory.
    assert_eq!(fixture.file_names(), ["in.j2", "loaded", "out"]);
}

#[test]
#[ignore = "slow"]
fn follows_the_keys_across_a_server_restart_and_follows_the_template() {
    let mut fixture = RenderFixture::with_template("{{ get('port') }}");
    fixture.put_key("port", "81");
    let render = fixture.cli().spawn(RENDER_AND_RELOAD);
    wait_for_file(&fixture, "loaded", "81");

    fixture.server.kill();
    fixture.server.start();
    for port in 82..=99 {
        fixture.put_key("port", &port.to_string());
    }
    wait_for_file(&fixture, "loaded", "99");

    fixture.write_file("in.j2", "port {{ get('port') }}");
    wait_for_file(&fixture, "loaded", "port 99");

    assert!(render.terminate().is_success());
    assert_eq!(fixture.file_names(), ["in.j2", "loaded", "out"]);
}

#[test]
fn a_failed_check_keeps_the_old_file() {
    let fixture = fixture_with_linked_output();

    for flags in [
        // By default, the check sees the new content at the file's own path.
        "--check 'cat out; false'",
        // With `{}`, the check gets a temporary file, and the output file keeps its old content.
        "--check 'cat out {}; false'",
        "--check 'sleep 600' --time-limit=100ms",
    ] {
        let stderr = fixture.cli().fails(format!("{RENDER_AND_RELOAD} --once {flags}"));

        assert_message(flags, &stderr);
        assert_eq!(fixture.read_file_or_empty("real"), "old");
        assert_eq!(fixture.read_file_or_empty("loaded"), "");
    }
}

#[test]
fn fails_if_another_process_keeps_the_directory_locked() {
    let fixture = fixture_with_linked_output();
    // `solder render` locks the output file's directory while it replaces the file.
    let dir = File::open(&fixture.dir).unwrap();
    flock(&dir, FlockOperation::LockShared).unwrap();

    let command = format!("{RENDER_AND_RELOAD} --once --check true --time-limit=100ms");

    assert_message("error", &fixture.cli().fails(command));
}

#[test]
fn keeps_the_link_the_mode_and_the_owner() {
    check_link_mode_and_owner(None, None);
}

#[test]
#[ignore = "needs root"]
fn keeps_another_user_as_the_owner() {
    require::root("to change the owner of a file");
    // Any IDs other than root's will do.
    check_link_mode_and_owner(Some(33), Some(34));
}

/// `None` leaves the output file with the test's own user or group.
fn check_link_mode_and_owner(uid: Option<u32>, gid: Option<u32>) {
    let fixture = fixture_with_linked_output();
    let real = fixture.path("real");
    fs::set_permissions(&real, Permissions::from_mode(0o640)).unwrap();
    chown(&real, uid, gid).unwrap();
    let before = fs::metadata(&real).unwrap();

    // Neither a rollback nor an update may change the link, the mode or the owner. `@FILE` reads
    // the arguments from a file, and ignores a leading `solder render` there.
    fixture.cli().fails("render in.j2 out --once --check false");
    fixture.write_file("arguments", "solder render in.j2 out\n--once --check 'true'\n");
    fixture.cli().ok("render @arguments");

    assert_eq!(fixture.read_file_or_empty("real"), "new");
    let after = fs::metadata(&real).unwrap();
    assert_eq!(after.mode(), before.mode());
    assert_eq!(after.uid(), before.uid());
    assert_eq!(after.gid(), before.gid());
}

fn set_mode(fixture: &RenderFixture, name: &str, mode: u32) {
    fs::set_permissions(fixture.path(name), Permissions::from_mode(mode)).unwrap();
}

/// Renders a new file `out` with this umask. Returns its mode, which the temporary file must have
/// had too.
#[track_caller]
fn mode_of_new_file(fixture: &RenderFixture, template: &str, umask: &str) -> u32 {
    let set_umask = format!(r#"umask {umask} && exec "$@""#);
    let cli = fixture.cli().wrapper(["sh", "-c", &set_umask, "-"]).stdin("text");
    cli.ok(format!("render {template} out --once --check 'stat -c %a {{}} >staged'"));

    let mode = fs::metadata(fixture.path("out")).unwrap().mode() & 0o777;
    assert_eq!(fixture.read_file_or_empty("staged"), format!("{mode:o}\n"));
    fs::remove_file(fixture.path("out")).unwrap();
    mode
}

#[test]
fn a_new_file_is_private_unless_everyone_can_read_its_template() {
    let fixture = RenderFixture::with_template("text");
    // The new file may get another group than the template, so its group has no more rights than
    // other users.
    for (template_mode, umask, expected) in [
        (0o600, "000", 0o600),
        (0o640, "022", 0o600),
        (0o604, "022", 0o600),
        (0o644, "077", 0o600),
        (0o644, "022", 0o644),
        (0o777, "000", 0o644),
    ] {
        set_mode(&fixture, "in.j2", template_mode);
        let mode = mode_of_new_file(&fixture, "in.j2", umask);
        assert_eq!(mode, expected, "template {template_mode:o}, umask {umask}");
    }

    assert_eq!(mode_of_new_file(&fixture, "/dev/stdin", "022"), 0o600);
}

/// The package's `/etc/solder/render` is such a directory.
#[test]
fn a_template_in_a_private_directory_gives_a_private_file() {
    let fixture = RenderFixture::new();
    fs::create_dir_all(fixture.path("outer/inner")).unwrap();
    fixture.write_file("outer/inner/in.j2", "text");
    set_mode(&fixture, "outer/inner/in.j2", 0o644);
    set_mode(&fixture, "outer/inner", 0o755);
    symlink("outer/inner/in.j2", fixture.path("link")).unwrap();

    for (dir_mode, expected) in [(0o700, 0o600), (0o750, 0o600), (0o711, 0o644)] {
        set_mode(&fixture, "outer", dir_mode);
        for template in ["outer/inner/in.j2", "link"] {
            assert_eq!(mode_of_new_file(&fixture, template, "022"), expected, "{dir_mode:o}");
        }
    }

    // A directory that also contains the output hides both files.
    set_mode(&fixture, ".", 0o700);
    assert_eq!(mode_of_new_file(&fixture, "link", "022"), 0o644);
}

#[test]
fn a_template_with_an_acl_gives_a_private_file() {
    /// A version, and then user::rw-, user:root:---, group::r--, mask::r-- and other::r--.
    const ACL: &[u8] = b"\x02\0\0\0\
        \x01\0\x06\0\xff\xff\xff\xff\
        \x02\0\0\0\0\0\0\0\
        \x04\0\x04\0\xff\xff\xff\xff\
        \x10\0\x04\0\xff\xff\xff\xff\
        \x20\0\x04\0\xff\xff\xff\xff";

    let fixture = RenderFixture::with_template("text");
    match setxattr(fixture.path("in.j2"), "system.posix_acl_access", ACL, XattrFlags::empty()) {
        Err(Errno::NOTSUP) => return eprintln!("skipped: the file system lacks ACLs"),
        result => result.unwrap(),
    }

    assert_eq!(mode_of_new_file(&fixture, "in.j2", "022"), 0o600);
}

#[test]
fn an_existing_file_stays_readable_with_a_private_template() {
    let fixture = fixture_with_linked_output();
    set_mode(&fixture, "in.j2", 0o600);
    set_mode(&fixture, "real", 0o644);

    fixture.cli().ok("render in.j2 out --once");

    assert_eq!(fs::metadata(fixture.path("real")).unwrap().mode() & 0o777, 0o644);
}

#[test]
#[ignore = "needs root"]
fn a_temporary_file_that_cannot_get_the_group_stays_private() {
    require::root("to change the owner of a file");
    require::programs(&["setpriv"]);
    let fixture = fixture_with_linked_output();
    set_mode(&fixture, "real", 0o640);
    chown(fixture.path("real"), None, Some(34)).unwrap();

    let cli = fixture.cli().wrapper(["setpriv", "--bounding-set=-chown", "--inh-caps=-chown"]);
    cli.ok("render in.j2 out --once --in-place --check 'stat -c %a {} .real.solder-old >staged'");

    assert_eq!(fixture.read_file_or_empty("staged"), "600\n600\n");
    assert_eq!(fixture.read_file_or_empty("real"), "new");
}

#[test]
fn an_unchanged_file_is_neither_checked_nor_reloaded() {
    let fixture = fixture_with_linked_output();
    fixture.cli().ok("render in.j2 out --once --check true");

    // This check would fail if it ran, and a reload would create `loaded`.
    fixture.cli().ok(format!("{RENDER_AND_RELOAD} --once --check false"));

    assert_eq!(fixture.read_file_or_empty("loaded"), "");
}

#[test]
fn reloads_again_after_being_killed_during_a_reload() {
    let fixture = RenderFixture::with_template("new");
    fixture.write_file("out", "old");
    // The reload command loads `new`, and then kills its parent, which is `solder render`.
    let killed =
        fixture.cli().run("render in.j2 out --once --reload 'cp out loaded; kill -9 $PPID'");
    assert!(!killed.is_success(), "{killed:?}");

    // The next run rolls back to `old`, and the template gives `old` too. The program has loaded
    // `new`, however. A marker file from the killed run records that a reload is still needed.
    fixture.write_file("in.j2", "old");
    fixture.cli().ok(format!("{RENDER_AND_RELOAD} --once"));

    assert_eq!(fixture.read_file_or_empty("out"), "old");
    assert_eq!(fixture.read_file_or_empty("loaded"), "old");
}

#[test]
fn in_place_overwrites_the_same_inode() {
    // Like a file that is mounted in a container, a hard link does not see a replaced file.
    let fixture = RenderFixture::with_template("new");
    fixture.write_file("out", "old and longer");
    fs::hard_link(fixture.path("out"), fixture.path("link")).unwrap();
    let render_with_check = |check: &str| {
        fixture.cli().run(format!("render in.j2 out --once --in-place --check '{check}'"))
    };

    // The check sees the new content through the link. Its failure restores the old content.
    let rejected = render_with_check("cat link; false");
    assert!(!rejected.is_success(), "{rejected:?}");
    assert_contains(&rejected.stderr, "(exit status 1): new");
    assert_eq!(fixture.read_file_or_empty("link"), "old and longer");

    // After a crash during the check, the next run checks the change again and can undo it.
    assert!(!render_with_check("kill -9 $PPID").is_success());
    assert!(!render_with_check("false").is_success());
    assert_eq!(fixture.read_file_or_empty("link"), "old and longer");

    assert!(render_with_check("true").is_success());
    assert_eq!(fixture.read_file_or_empty("link"), "new");
    assert_eq!(fixture.file_names(), ["in.j2", "link", "out"]);
}

/// A mount point cannot be replaced by a rename.
#[test]
#[ignore = "needs root"]
fn overwrites_a_mount_point_in_place() {
    require::root("bind mounts");
    require::programs(&["unshare", "mount"]);
    let fixture = RenderFixture::with_template("new");
    fixture.write_file("real", "old");
    fixture.write_file("out", "");

    // A failed check and a read-only mount both leave the old content.
    for (mount_mode, check, expected) in
        [("rw", "false", "old"), ("ro", "true", "old"), ("rw", "true", "new")]
    {
        let mount = format!(r#"mount --bind -o {mount_mode} real out && exec "$@""#);
        let cli = fixture.cli().wrapper(["unshare", "--mount", "sh", "-c", &mount, "-"]);

        let output = cli.run(format!("render in.j2 out --once --check {check}"));

        assert_eq!(fixture.read_file_or_empty("real"), expected, "{output:?}");
        assert_eq!(output.is_success(), expected == "new", "{output:?}");
        assert_eq!(fixture.file_names(), ["in.j2", "out", "real"], "{output:?}");
    }
}

/// Waits for a line `CONTENT TIME` in the file `reloads`, and returns the time in seconds.
fn wait_for_reload_time(fixture: &RenderFixture, content: &str) -> f64 {
    let prefix = format!("{content} ");
    wait::until_ok(wait::TIMEOUT, || {
        let reloads = fixture.read_file_or_empty("reloads");
        let time = reloads.lines().find_map(|line| line.strip_prefix(&prefix));
        time.map(|time| time.parse().unwrap()).ok_or("no reload yet")
    })
}

/// A reload may restart a service, and systemd allows only five starts in ten seconds.
#[test]
#[ignore = "slow"]
fn waits_more_than_two_seconds_between_reloads() {
    let fixture = RenderFixture::with_template("{{ get('n', 0) }}");
    let command = "render in.j2 out --reload 'echo $(cat out) $(date +%s.%N) >>reloads'";
    let _render = fixture.cli().spawn(command);

    fixture.put_key("n", "0");
    let first = wait_for_reload_time(&fixture, "0");
    fixture.put_key("n", "1");
    let second = wait_for_reload_time(&fixture, "1");

    assert!(second - first > 2.0, "reloads at {first} and {second}");
}

#[test]
fn the_file_keeps_its_acl_and_attributes_and_inherits_no_acl() {
    const ACL_NAME: &str = "system.posix_acl_access";
    /// A version, and then user::rw-, user:root:r--, group::---, mask::r-- and other::---.
    const ACL: &[u8] = b"\x02\0\0\0\
        \x01\0\x06\0\xff\xff\xff\xff\
        \x02\0\x04\0\0\0\0\0\
        \x04\0\0\0\xff\xff\xff\xff\
        \x10\0\x04\0\xff\xff\xff\xff\
        \x20\0\0\0\xff\xff\xff\xff";

    let fixture = fixture_with_linked_output();
    let file = fixture.path("real");
    let read = |name: &str| {
        let mut value = [0; 64];
        getxattr(&file, name, &mut value[..]).map(|len| value[..len].to_vec())
    };
    for (name, value) in [(ACL_NAME, ACL), ("user.origin", b"hall")] {
        match setxattr(&file, name, value, XattrFlags::empty()) {
            Err(Errno::NOTSUP) => return eprintln!("skipped: the file system lacks {name}"),
            result => result.unwrap(),
        }
    }

    fixture.cli().ok("render in.j2 out --once");
    assert_eq!(fixture.read_file_or_empty("real"), "new");
    assert_eq!(read(ACL_NAME).unwrap(), ACL);
    assert_eq!(read("user.origin").unwrap(), b"hall");

    removexattr(&file, ACL_NAME).unwrap();
    setxattr(fixture.path("."), "system.posix_acl_default", ACL, XattrFlags::empty()).unwrap();
    fixture.write_file("in.j2", "newer");
    fixture.cli().ok("render in.j2 out --once");
    assert_eq!(read(ACL_NAME), Err(Errno::NODATA));
}
