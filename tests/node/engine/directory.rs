//! Data directories: created, locked, refused.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use futures_lite::future;
use solder_base::types::{ClusterId, NodeId};
use solder_node::board::{Bootstrap, Options};
use solder_node::startup;

use super::fixture::{get, options, put, with};

fn refusal(dir: &Path) -> String {
    match startup::open(options(dir)) {
        Ok(_) => panic!("{} is opened", dir.display()),
        Err(error) => {
            let text = error.to_string();
            assert!(!text.contains('\n'), "one line: {text:?}");
            text
        }
    }
}

#[test]
fn a_data_directory_is_private_and_locked() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("made/here");
    let opened = startup::open(options(&path)).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    let text = refusal(&path);
    assert!(text.contains(&format!("in use by process {}", std::process::id())), "{text}");
    drop(opened);
    assert!(startup::open(options(&path)).is_ok());
}

#[test]
fn foreign_files_are_not_touched() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("letter.txt"), "dear board").unwrap();
    let text = refusal(dir.path());
    assert!(text.contains("\"letter.txt\" but no member.toml"), "{text}");
    let names: Vec<_> =
        fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
    assert_eq!(names, ["letter.txt"]);
    let text = refusal(&dir.path().join("letter.txt"));
    assert!(text.contains("not a directory"), "{text}");
}

/// The power failed once a joining board had its id. At the next start, its settings are those of a
/// founder.
#[test]
fn a_joining_board_founds_no_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, member) = (ClusterId(7), NodeId(8));
    let start = Bootstrap::Join { cluster, member };
    drop(startup::open(Options { start, ..options(dir.path()) }).unwrap());
    ["db", "wal"].iter().for_each(|name| fs::remove_dir_all(dir.path().join(name)).unwrap());

    let opened = startup::open(options(dir.path())).unwrap();
    let ids = opened.ids();
    assert_eq!((ids.cluster, ids.member), (cluster, member));
    let (member, life) = opened.start(None);
    let members = async { member.membership().list(false).await };
    let never = async { panic!("it ended by itself: {:?}", life.await) };
    let members = async_io::block_on(future::or(members, never)).unwrap();
    assert!(members.is_empty(), "the member knows {members:?} before any connection");
}

#[test]
fn an_interrupted_first_start_is_continued() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("LOCK"), "").unwrap();
    fs::write(dir.path().join("member.toml.new"), "form").unwrap();
    with(options(dir.path()), |member, _| async move { put(&member, "a", "1").await.unwrap() });
    let written = fs::read_to_string(dir.path().join("member.toml")).unwrap();
    assert!(written.contains("format = 1\n"), "{written}");

    // The power failed once member.toml existed.
    let half = tempfile::tempdir().unwrap();
    fs::write(half.path().join("member.toml"), &written).unwrap();
    with(options(half.path()), |member, _| async move { put(&member, "a", "1").await.unwrap() });
    let (first, second) = (written, fs::read_to_string(half.path().join("member.toml")).unwrap());
    let (first, second) = (starts(&first), starts(&second));
    assert_eq!((first.0, first.1.len()), (second.0.clone(), 1), "it is the same member");
    assert!(second.1.len() == 2 && second.1.starts_with(&first.1), "a start was added: {second:?}");

    // The power failed once the database existed, but not the log.
    fs::remove_dir_all(half.path().join("wal")).unwrap();
    fs::remove_dir_all(half.path().join("db")).unwrap();
    drop(startup::open(options(half.path())).unwrap());
    fs::remove_dir_all(half.path().join("wal")).unwrap();
    with(options(half.path()), |member, _| async move { put(&member, "a", "1").await.unwrap() });
}

/// The lines of a member.toml: those except `starts`, and the marks in `starts`.
fn starts(text: &str) -> (Vec<&str>, Vec<&str>) {
    let (starts, others): (Vec<&str>, _) =
        text.lines().partition(|line| line.starts_with("starts = ["));
    let marks = starts.iter().flat_map(|line| line.split('"')).filter(|word| word.contains('-'));
    (others, marks.collect())
}

fn with_member_toml(change: impl FnOnce(String) -> String) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    drop(startup::open(options(dir.path())).unwrap());
    let path = dir.path().join("member.toml");
    let text = change(fs::read_to_string(&path).unwrap());
    fs::write(&path, text).unwrap();
    (dir, path)
}

#[test]
fn a_foreign_member_toml_is_refused() {
    let (dir, path) = with_member_toml(|text| text.replace("format = 1", "format = 2"));
    let text = refusal(dir.path());
    assert!(text.contains(path.to_str().unwrap()) && text.contains("format 2"), "{text}");

    for bad in [
        "",
        "format = ",
        "format = 1\n",
        "format = 1\ncluster_id = \"0\"\nmember_id = \"1\"\nname = \"\"\n",
    ] {
        let (dir, _) = with_member_toml(|_| bad.into());
        let text = refusal(dir.path());
        assert!(text.contains("member.toml is damaged"), "{bad:?}: {text}");
    }

    let (dir, _) = with_member_toml(|text| {
        let line = text.lines().find(|line| line.starts_with("cluster_id")).unwrap();
        text.replace(line, "cluster_id = \"abc\"")
    });
    let text = refusal(dir.path());
    assert!(text.contains("belongs to cluster abc"), "{text}");
}

#[test]
fn write_errors_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let error = startup::open(options(&file.join("below"))).err().unwrap();
    let text = error.to_string();
    assert!(text.contains("file/below") && text.contains("owner and permissions"), "{text}");
}

#[test]
fn ids_are_made_from_urls_and_token_and_stay() {
    let ids = |change: fn(&mut Options), dir: &Path| {
        let mut options = options(dir);
        change(&mut options);
        with(options, |member, _| async move { (member.header().cluster, member.header().member) })
    };
    let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let first = ids(|_| {}, dirs[0].path());
    assert_eq!(ids(|_| {}, dirs[1].path()), first);
    assert_ne!(ids(|options| options.cluster_token = "another".into(), dirs[2].path()), first);
    let moved =
        ids(|options| options.peer_urls = vec!["http://elsewhere:2380".into()], dirs[0].path());
    assert_eq!(moved, first, "given once");
    with(
        options(dirs[0].path()),
        |member, _| async move { assert_eq!(get(&member, "a").await, None) },
    );
}
