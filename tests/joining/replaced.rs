//! Tests boards that take the place of another by `--replace`: of a dead one, of a living one, of
//! none.

use std::thread;
use std::time::Duration;

use test_support::cluster::name;
use test_support::wait::until;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::losses::{REPLACE_AFTER, id_of};
use super::refused::how_it_ended;
use super::site::Site;

const GPIO: &str = "--gpio=simulated";

fn names(site: &Site, at: usize) -> Vec<String> {
    let members = site.members_in_time(at);
    let mut names: Vec<String> = members
        .iter()
        .map(|member| member["name"].as_str().unwrap_or_default().to_owned())
        .collect();
    names.sort();
    names
}

fn ok(site: &Site, at: usize, arguments: &[&str]) -> String {
    let said = site.command(at, arguments);
    assert_eq!(said.status, 0, "{said:?}\n{}", site.log_tails());
    said.output
}

/// Waits until the cluster has this state of a device.
fn is(site: &Site, key: &str, value: &str) {
    until(&format!("{key} is {value}"), || {
        site.command(0, &["get", "--print-value-only", key]).output.starts_with(value)
    });
}

#[test]
fn a_new_board_takes_the_place_of_a_dead_one() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3", REPLACE_AFTER, GPIO], &mut book);
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url, GPIO]));
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
    ok(&site, 0, &["gpio", "set", "n2/GPIO17", "on"]);
    ok(&site, 0, &["gpio", "set", "n1/GPIO5", "input"]);
    ok(&site, 0, &["gpio", "wire", "n1/GPIO5", "n2/GPIO17", "--toggle"]);

    site.boards[1].kill();
    let flags = ["--discovery", &url, GPIO, "--replace=n2"];
    site.serve(3, &flags);
    site.wait_for_log(3, "to replace n2");
    // The power fails meanwhile.
    site.boards[3].kill();
    site.boards[3].spawn();
    site.wait_until_serving(3);
    is_one_cluster(&site, &[0, 2, 3], 3, &book);
    assert_eq!(names(&site, 0), ["n1", "n2", "n3"]);
    is(&site, "devices/n2/GPIO17", "on");
    ok(&site, 0, &["gpio", "press", "n1/GPIO5"]);
    is(&site, "devices/n2/GPIO17", "off");

    // The old board comes back, and disturbs nothing.
    site.boards[1].spawn();
    let line = how_it_ended(&mut site, 1);
    assert!(line.contains("was removed from the cluster"), "{line}");
    // The setting stays, and means nothing any more.
    let id = id_of(&site, 3);
    site.boards[3].kill();
    site.boards[3].spawn();
    site.wait_until_serving(3);
    assert_eq!((id_of(&site, 3), names(&site, 3)), (id, names(&site, 0)));
    is(&site, "devices/n2/GPIO17", "off");
    is_one_cluster(&site, &[0, 2, 3], 3, &book);
}

#[test]
fn neither_a_living_board_nor_none_is_replaced() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3", REPLACE_AFTER], &mut book);
    site.join(1, &url);
    site.serve(2, &["--discovery", &url, "--replace=n2"]);
    // An older `solder join` matches the beginning of the details of both conditions.
    let running = site.boards[2].wait_for_condition("not-replaced");
    assert!(
        running["details"].to_string().contains("n2 is not replaced: n2 is running"),
        "{running}"
    );
    site.wait_until_serving(2);
    site.serve(3, &["--discovery", &url, "--replace=attic"]);
    let unknown = site.boards[3].wait_for_condition("not-replaced");
    assert!(unknown["details"].to_string().contains("no member was called attic"), "{unknown}");
    site.wait_until_serving(3);
    is_one_cluster(&site, &site.all(), 3, &book);
    let joined = names(&site, 0);
    assert!(
        joined.len() == 4 && joined[0] == "attic" && joined[3].starts_with("n2-"),
        "{joined:?}"
    );
    let status = site.command(2, &["endpoint", "status"]);
    assert!(format!("{status:?}").contains("start this board with --name=n2"), "{status:?}");

    // It was refused for good: the member is not removed when it is away one day.
    site.boards[1].kill();
    site.boards[2].kill();
    site.boards[2].spawn();
    site.wait_until_serving(2);
    thread::sleep(Duration::from_secs(7));
    assert_eq!(names(&site, 0), joined, "{} has taken the place of n2", name(2));
}
