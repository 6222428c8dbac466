//! Tests boards that come back with their keys, but without their data. A board is identified by
//! its key, but a member that has forgotten its votes must not continue as this member. The board
//! is refused, and the log line says what to do.

use test_support::cluster::unsigned;

use super::invited::{first_board, listed_with};
use super::judge::{Book, is_one_cluster};
use super::losses::{REPLACE_AFTER, id_of};
use super::refused::how_it_ended;
use super::site::Site;

/// Starts the board twice. Each time it must end with a line that has all these words.
fn ends_with(site: &mut Site, place: usize, words: &[&str]) {
    for _ in 0..2 {
        site.boards[place].spawn();
        let line = how_it_ended(site, place);
        assert!(words.iter().all(|word| line.contains(word)), "{line:?} lacks some of {words:?}");
    }
}

fn ids(site: &Site, at: usize) -> Vec<u64> {
    let members = site.members_in_time(at);
    members.iter().map(|member| unsigned(&member["ID"])).collect()
}

#[test]
fn a_member_that_lost_its_data_is_refused() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    site.join(1, &url);
    // Autopilot must have seen the board first: it does not notice a board that comes and goes
    // between two of its checks.
    listed_with(&site, 0, "learner: with 2 voters the cluster would tolerate");
    let (id, before) = (id_of(&site, 1), ids(&site, 0));
    site.boards[1].kill();
    site.lose_data(1);
    ends_with(&mut site, 1, &[&format!("{id:x}"), "lost its data", "whole data directory"]);
    assert_eq!(ids(&site, 0), before);
    site.wipe(1);
    site.join(1, &url);
    assert_ne!(id_of(&site, 1), id, "a board without its old data must get a new id");
    is_one_cluster(&site, &site.all(), 1, &book);
}

#[test]
fn a_removed_board_with_its_old_key_is_refused() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    first_board(&mut site, &[], &mut book);
    let once = site.invite(0, &["--uses=1"]);
    site.join(1, &once);
    let id = id_of(&site, 1);
    let said = site.command(0, &["member", "remove", &format!("{id:x}")]);
    assert_eq!(said.status, 0, "{said:?}");
    let line = how_it_ended(&mut site, 1);
    assert!(line.contains("removed"), "{line}");
    // With its data, the board learns from the members that it was removed. Without its data, it
    // learns it from the member that it asks for admission.
    ends_with(&mut site, 1, &["removed"]);
    site.lose_data(1);
    let words =
        [&*format!("{id:x}"), "was removed", "clear the whole data directory", "new invitation"];
    ends_with(&mut site, 1, &words);
    assert_eq!(ids(&site, 0).len(), 1, "a removed board was admitted again");
    // With a new key it counts as a new board, but the invitation was for one board only.
    site.wipe(1);
    ends_with(&mut site, 1, &["is used up.", "solder invite"]);
    let again = site.invite(0, &["--uses=1"]);
    site.join(1, &again);
    assert_ne!(id_of(&site, 1), id);
    is_one_cluster(&site, &site.all(), 1, &book);
}

/// The founder must not found a second cluster with the same token.
#[test]
fn a_founder_that_lost_its_data_founds_no_second_cluster() {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    site.serve(0, &["--discovery", &url, REPLACE_AFTER]);
    site.wait_for_log(0, "creating the cluster, which waits for 3 boards");
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    site.boards[0].kill();
    site.lose_data(0);
    ends_with(&mut site, 0, &["already created the cluster", "lost its data", "solder invite"]);
    // The advice in the line works. The others have received the CA's key about when they became
    // voters.
    site.wipe(0);
    let url = site.invite(1, &[]);
    site.join(0, &url);
    is_one_cluster(&site, &site.all(), 3, &Book::new());
}
