//! Tests a lost cluster that is restored from a snapshot, with its CA's key and without.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use test_support::cluster::unsigned;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::refused::how_it_ended;
use super::site::Site;

fn ok(site: &Site, place: usize, arguments: &[&str]) -> String {
    let said = site.command(place, arguments);
    assert_eq!(said.status, 0, "{arguments:?}: {said:?}\n{}", site.log_tails());
    format!("{}{}", said.output, said.errors)
}

fn fails(site: &Site, place: usize, arguments: &[&str], word: &str) {
    let said = site.command(place, arguments);
    assert!(said.status != 0 && said.errors.contains(word), "{arguments:?}: {said:?}");
    assert_eq!(said.errors.lines().count(), 1, "{said:?}");
}

#[test]
fn a_restored_ca_keeps_old_urls_valid() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    site.serve(0, &[]);
    site.wait_until_serving(0);
    let scratch = site.boards[0].data_dir().with_file_name("backup");
    fs::create_dir(&scratch).expect("room");
    let text = |path: &Path| path.to_str().expect("text").to_owned();
    let (file, copy) = (text(&scratch.join("file")), text(&scratch.join("file.authority")));
    let dir = |site: &Site, place: usize| text(&site.boards[place].data_dir());
    let with = |site: &Site, place: usize| format!("--with-authority={}", dir(site, place));
    let save = |site: &Site, at: usize, of: usize| {
        site.command(at, &["snapshot", "save", &file, &with(site, of)])
    };
    // A cluster without a CA has no key to save, and later the learner has none either.
    let said = save(&site, 0, 0);
    assert!(said.status != 0 && said.errors.contains("has no CA key"), "{said:?}");
    site.boards[0].kill();
    first_board(&mut site, &[], &mut book);
    let url = site.invite(0, &["--ttl", "0"]);
    site.join(1, &url);
    is_one_cluster(&site, &[0, 1], 1, &book);
    assert_eq!(fs::read_dir(&scratch).expect("a folder").count(), 0, "nothing was saved");
    let said = save(&site, 1, 1);
    assert!(said.status != 0 && said.errors.contains("Only the voters"), "{said:?}");
    // The data directory of another cluster.
    site.serve(3, &[]);
    site.wait_until_serving(3);
    site.invite(3, &[]);
    let said = save(&site, 0, 3);
    assert!(said.status != 0 && said.errors.contains("does not belong to a member"), "{said:?}");
    assert!(!Path::new(&copy).exists());
    site.boards[3].kill();
    // The CA's key is saved only if the command asks for it.
    ok(&site, 0, &["snapshot", "save", &file]);
    let key = fs::read_to_string(site.boards[0].data_dir().join("tls/ca.key")).expect("it votes");
    fails(
        &site,
        0,
        &["snapshot", "restore", &file, "--with-authority", "--data-dir", "/nowhere"],
        "file.authority",
    );
    let said = ok(&site, 0, &["snapshot", "save", &file, &with(&site, 0)]);
    assert!(said.contains("file.authority. Keep this file secret"), "{said}");
    let mode = fs::metadata(&copy).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(fs::read_to_string(&copy).expect("text").contains(key.trim()));
    let said = ok(&site, 0, &["snapshot", "status", &file]);
    let pin = url.rsplit('.').next().expect("a pin");
    assert!(said.contains(&format!("CA of the snapshot's cluster: SHA-256 {pin}")), "{said}");
    // All data is lost, except for the card of board 1.
    let old = site.wait_for_status(0);
    let old_id = unsigned(&site.members_in_time(0)[0]["ID"]);
    site.boards[0].kill();
    site.boards[1].kill();
    let offline = text(&scratch.join("offline"));
    ok(&site, 0, &["snapshot", "save", &offline, "--data-dir", &dir(&site, 0), "--with-authority"]);
    let copies =
        [&copy, &format!("{offline}.authority")].map(|path| fs::read(path).expect("a copy"));
    assert_eq!(copies[0], copies[1]);
    site.wipe(0);
    let restore = ["snapshot", "restore", &file, "--data-dir", &dir(&site, 0)];
    let together = "--initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380";
    let said =
        site.command(0, &[&restore[..], &["--name=n1", "--with-authority", together]].concat());
    assert!(said.status != 0 && said.errors.contains("--initial-cluster"), "{said:?}");
    // If the CA's key is not restored, the old URL is not valid for the new cluster.
    let said = ok(&site, 0, &restore);
    assert!(said.contains("restore with --with-authority"), "{said}");
    site.serve(0, &[]);
    site.wait_until_serving(0);
    site.invite(0, &[]);
    site.serve(2, &["--discovery", &url]);
    let line = how_it_ended(&mut site, 2);
    assert!(line.contains("does not belong to the URL's cluster"), "{line}");
    site.wipe(2);
    site.boards[0].kill();
    site.wipe(0);
    // With the CA's key, boards can join with the old URL, and the saved keys are there.
    ok(&site, 0, &[&restore[..], &["--with-authority"]].concat());
    site.serve(0, &[]);
    site.wait_until_serving(0);
    let new = site.wait_for_status(0);
    assert!(new.cluster != old.cluster && new.id != old_id, "{new:?} is not another than {old:?}");
    [2, 3].into_iter().for_each(|place| {
        if place == 3 {
            site.wipe(3);
        }
        site.join(place, &url);
    });
    is_one_cluster(&site, &[0, 2, 3], 3, &book);
    // A member of the old cluster that still has its old data is not a member of the new cluster,
    // and does not disturb it.
    site.boards[1].spawn();
    assert!(!site.can_read(1), "the old member found a majority\n{}", site.log_tails());
    is_one_cluster(&site, &[0, 2, 3], 3, &book);
    site.boards[1].kill();
    site.wipe(1);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 3, &book);
}
