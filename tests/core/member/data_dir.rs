//! Creating, locking and validating a data directory.
//!
//! The first start creates `member.toml` (the member's identity), then `db/`, then `wal/`.
//!
//! `solder_member::open` opens or creates the directory, and holds its lock until the result is dropped.
//! `with_member` also runs the member for the length of a closure. The expected error messages are
//! in `data_dir.golden`.

use std::fs;
use std::path::Path;

use futures_lite::future;
use solder_base::types::{ClusterId, NodeId};
use solder_datadir::board::{Bootstrap, DATA_FORMAT, OpenError, Options, data_format, member_name};
use solder_datadir::offline;
use tempfile::{TempDir, tempdir};
use test_support::files::{file_names, permissions};
use test_support::golden;
use test_support::runtime::run;

use super::fixture::{NO_NETWORK, get, options, put, with_member};

/// Returns the error from opening `dir`, and checks that it fits on one line.
fn open_error(dir: impl AsRef<Path>) -> OpenError {
    let error = solder_member::open(options(dir)).err().expect("the directory is rejected");
    assert!(!error.to_string().contains('\n'), "{error}");
    error
}

/// Returns a directory with all three parts, whose member has never run.
fn initialized_data_dir() -> TempDir {
    let dir = tempdir().unwrap();
    drop(solder_member::open(options(&dir)).unwrap());
    dir
}

fn start_and_write(dir: &TempDir) {
    with_member(options(dir), async |member| put(&member, "a", "1").await.unwrap());
}

/// Returns the file without its checksum line, so that a test can edit it.
fn read_member_toml(dir: &TempDir) -> String {
    let text = fs::read_to_string(dir.path().join("member.toml")).unwrap();
    text.split_once('\n').unwrap().1.to_owned()
}

fn write_member_toml(dir: &TempDir, text: &str) {
    fs::write(dir.path().join("member.toml"), text).unwrap();
}

#[test]
fn creates_a_private_directory_and_locks_it() {
    let parent = tempdir().unwrap();
    let dir = parent.path().join("new/data");

    let opened = solder_member::open(options(&dir)).unwrap();
    assert_eq!(permissions(&dir), 0o700);

    let message = open_error(&dir).to_string();
    let pid = format!("process {}", std::process::id());
    golden::assert_message("locked", &message.replace(&pid, "process <pid>"));

    drop(opened);
    assert!(solder_member::open(options(&dir)).is_ok());
}

#[test]
fn rejects_a_directory_with_unrelated_files() {
    let dir = tempdir().unwrap();
    fs::write(dir.path().join("notes.txt"), "text").unwrap();

    golden::assert_message("error", &open_error(&dir).to_string());
    assert_eq!(file_names(dir.path()), ["notes.txt"]);
}

#[test]
fn rejects_a_path_that_is_a_file_or_below_a_file() {
    let dir = tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();

    golden::assert_message("file", &open_error(&file).to_string());
    golden::assert_message("below a file", &open_error(file.join("below")).to_string());
}

#[test]
fn interrupted_join_does_not_create_a_cluster() {
    // A joining board crashed right after it had written its IDs to member.toml.
    let dir = tempdir().unwrap();
    let start = Bootstrap::Join { cluster: ClusterId(7), member: NodeId(8) };
    drop(solder_member::open(Options { start, ..options(&dir) }).unwrap());
    fs::remove_dir_all(dir.path().join("db")).unwrap();
    fs::remove_dir_all(dir.path().join("wal")).unwrap();

    // It restarts with the default options, which would create a cluster in an empty directory.
    let opened = solder_member::open(options(&dir)).unwrap();
    assert_eq!(opened.ids().cluster, ClusterId(7));
    assert_eq!(opened.ids().member, NodeId(8));

    // The member never becomes ready without a leader, so `with_member` would hang.
    let (member, engine) = solder_member::start(opened, NO_NETWORK);
    let engine = async { panic!("the member exited: {:?}", engine.await) };
    // A local read needs no leader. A new cluster would list this member.
    let is_linearizable = false;
    let members = run(future::or(member.membership().list(is_linearizable), engine)).unwrap();
    assert!(members.is_empty(), "{members:?}");
}

#[test]
fn resumes_a_first_start_that_crashed_while_writing_member_toml() {
    let dir = tempdir().unwrap();
    // The crash left the lock file, and the first bytes of a temporary copy of `member.toml`.
    fs::write(dir.path().join("LOCK"), "").unwrap();
    fs::write(dir.path().join("member.toml.new"), "form").unwrap();

    start_and_write(&dir);

    test_support::assert_contains(&read_member_toml(&dir), "format = 2\n");
}

#[test]
fn resumes_a_first_start_that_crashed_before_creating_the_database() {
    let original = tempdir().unwrap();
    start_and_write(&original);
    let dir = tempdir().unwrap();
    // A start is recorded only once the database exists.
    let before = MemberToml::read(&original);
    write_member_toml(&dir, &before.identity_lines.join("\n"));

    start_and_write(&dir);

    let after = MemberToml::read(&dir);
    assert_eq!(after.identity_lines, before.identity_lines);
    assert_eq!(after.starts.len(), 1);
}

#[derive(Default)]
struct MemberToml {
    /// All lines except `starts = [...]`.
    identity_lines: Vec<String>,
    /// The elements of `starts`, one for each start of the member.
    starts: Vec<String>,
}

impl MemberToml {
    fn read(dir: &TempDir) -> MemberToml {
        let mut parsed = MemberToml::default();
        for line in read_member_toml(dir).lines() {
            if line.starts_with("starts = [") {
                // Every second part lies between two quotes.
                let quoted = line.split('"').skip(1).step_by(2);
                parsed.starts.extend(quoted.map(str::to_owned));
            } else {
                parsed.identity_lines.push(line.to_owned());
            }
        }
        parsed
    }
}

#[test]
fn resumes_a_first_start_that_crashed_before_creating_the_wal() {
    let dir = initialized_data_dir();
    fs::remove_dir_all(dir.path().join("wal")).unwrap();

    start_and_write(&dir);
}

/// Returns a directory with one key, whose `member.toml` is like that of version 0.3.
fn data_dir_with_format_1() -> TempDir {
    let dir = tempdir().unwrap();
    start_and_write(&dir);
    let text = read_member_toml(&dir).replace("format = 2", "format = 1");
    write_member_toml(&dir, &(text + "has_large_requests = true\n"));
    dir
}

#[test]
fn raises_the_format_before_opening_the_store() {
    let dir = data_dir_with_format_1();
    assert!(member_name(dir.path()).is_some());
    assert_eq!(data_format(dir.path()).unwrap(), Some(1), "reading changes nothing");
    // A power cut has interrupted an earlier attempt.
    fs::write(dir.path().join("member.toml.new"), "# check").unwrap();

    let mut without_repair = options(&dir);
    without_repair.recovery.auto_repair = false;
    offline::check_identity(&mut without_repair).unwrap();

    assert_eq!(data_format(dir.path()).unwrap(), Some(DATA_FORMAT));
    assert!(read_member_toml(&dir).contains("follows_older_version"));
    with_member(options(&dir), async |member| assert!(get(&member, "a").await.is_some()));
    assert!(!read_member_toml(&dir).contains("follows_older_version"));
}

#[test]
fn does_not_start_until_the_format_can_be_raised() {
    let dir = data_dir_with_format_1();
    let obstacle = dir.path().join("member.toml.new");
    fs::create_dir(&obstacle).unwrap();

    assert!(matches!(open_error(&dir), OpenError::CannotRaiseFormat { .. }));
    assert_eq!(data_format(dir.path()).unwrap(), Some(1));

    fs::remove_dir(&obstacle).unwrap();
    with_member(options(&dir), async |member| assert!(get(&member, "a").await.is_some()));
}

#[test]
fn defragmenting_raises_the_format() {
    let dir = data_dir_with_format_1();

    offline::defragment(dir.path()).unwrap();

    assert_eq!(data_format(dir.path()).unwrap(), Some(DATA_FORMAT));
}

#[test]
fn only_a_directory_without_data_has_no_format() {
    assert_eq!(data_format(tempdir().unwrap().path()).unwrap(), None);

    let dir = initialized_data_dir();
    fs::remove_file(dir.path().join("member.toml")).unwrap();
    assert!(data_format(dir.path()).is_err());
}

#[test]
fn rejects_a_member_toml_with_a_newer_format() {
    let dir = initialized_data_dir();
    let text = fs::read_to_string(dir.path().join("member.toml")).unwrap();
    // The checksum would correct a 3, which differs from a 2 in one bit.
    write_member_toml(&dir, &text.replace("format = 2", "format = 4"));
    assert_eq!(data_format(dir.path()).unwrap(), Some(4));

    golden::assert_message("error", &open_error(&dir).to_string());
}

#[test]
fn rejects_a_damaged_member_toml_of_a_member_that_has_never_run() {
    let zero_cluster_id = "format = 1\ncluster_id = \"0\"\nmember_id = \"1\"\nname = \"\"\n";
    for text in ["", "format = ", "format = 1\n", zero_cluster_id] {
        let dir = initialized_data_dir();
        write_member_toml(&dir, text);

        let error = open_error(&dir);

        let OpenError::DamagedIdentity { path, .. } = error else { panic!("{text:?}: {error}") };
        assert!(path.ends_with("member.toml"));
    }
}

#[test]
fn rejects_a_member_toml_of_another_cluster() {
    let dir = initialized_data_dir();
    let text = read_member_toml(&dir);
    let id_line = text.lines().find(|line| line.starts_with("cluster_id")).unwrap();
    write_member_toml(&dir, &text.replace(id_line, "cluster_id = \"abc\""));

    golden::assert_message("error", &open_error(&dir).to_string());
}

fn start_and_get_ids(options: Options) -> (ClusterId, NodeId) {
    with_member(options, async |member| (member.header().cluster, member.header().member))
}

#[test]
fn ids_are_derived_from_the_options_of_the_first_start() {
    let dir = tempdir().unwrap();
    let ids = start_and_get_ids(options(&dir));

    let second_dir = tempdir().unwrap();
    assert_eq!(start_and_get_ids(options(&second_dir)), ids);

    let third_dir = tempdir().unwrap();
    let other_token = Options { cluster_token: "another".into(), ..options(&third_dir) };
    assert_ne!(start_and_get_ids(other_token), ids);

    // A later change of the peer URLs does not change the IDs.
    let moved = Options { peer_urls: vec!["http://elsewhere:2380".into()], ..options(&dir) };
    assert_eq!(start_and_get_ids(moved), ids);
    with_member(options(&dir), async |member| assert_eq!(get(&member, "a").await, None));
}
