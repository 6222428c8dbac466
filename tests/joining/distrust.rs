//! Tests URLs with several hosts of which some are unreachable and others belong to another
//! cluster.

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::refused::is_refused;
use super::site::Site;

/// A host of another cluster is a reason to give up only if no other host can be the right one.
#[test]
fn hosts_of_another_cluster_do_not_end_the_search() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    // With mDNS, the new board would find the right cluster whatever the hosts are.
    let url = first_board(&mut site, &["--no-mdns"], &mut book);
    let (_, rest) = url.split_once("/join/").expect("an invitation");
    for place in [1, 2] {
        site.serve(place, &[]);
        site.wait_until_serving(place);
        site.invite(place, &[]);
    }
    let hosts = |places: &[usize]| {
        let hosts: Vec<String> =
            places.iter().map(|place| site.net().address(*place, 2380).to_string()).collect();
        format!("https://{}/join/{rest}", hosts.join(","))
    };
    let (strangers, mixed) = (hosts(&[1, 2]), hosts(&[1, 0, 2]));
    let words = ["does not belong to the URL's cluster", "solder invite"];
    is_refused(&mut site, 3, &["--discovery", &strangers], &words);
    site.net().unplug(0);
    site.serve(3, &["--discovery", &mixed]);
    site.wait_for_log(3, "waiting to join the cluster");
    assert!(site.boards[3].exit_status().is_none(), "{}", site.boards[3].log_tail());
    site.net().plug(0);
    is_one_cluster(&site, &[0, 3], 1, &book);
}
