//! Tests voters that die, and boards that come back: with their data, without it, or after a long
//! time.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::cluster::{name, unsigned};
use test_support::skip::print_uncaptured;
use test_support::wait::until;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::refused::how_it_ended;
use super::seeds;
use super::site::Site;
use super::writer::{FOR_ALL, meanwhile};

pub(crate) const REPLACE_AFTER: &str = "--replace-after=5s";

/// Enough for an election and for a client that goes to another board, and far less than a user
/// would take for a failure.
const PAUSE_MAX: Duration = Duration::from_secs(6);

/// A cluster with three voters. The other boards are learners that can replace them.
fn with_spares(boards: usize, book: &mut Book) -> Option<Site> {
    let mut site = Site::build(boards)?;
    let url = first_board(&mut site, &["--voters=3", REPLACE_AFTER, FOR_ALL], book);
    (1..boards).for_each(|place| site.serve(place, &["--discovery", &url, FOR_ALL]));
    is_one_cluster(&site, &site.all(), 3, book);
    Some(site)
}

pub(crate) fn is_voter(member: &Value) -> bool {
    member["isLearner"] != Value::Bool(true)
}

pub(crate) fn id_of(site: &Site, place: usize) -> u64 {
    site.wait_for_status(place).id
}

fn votes(site: &Site, at: usize, id: u64) -> bool {
    site.members_in_time(at).iter().any(|member| unsigned(&member["ID"]) == id && is_voter(member))
}

fn wait(site: &Site, what: &str, is_so: impl Fn(&Site) -> bool) {
    until(what, || is_so(site));
}

/// Kills a voter. Another board must take its place, and the lost one must come back as a learner,
/// which its log says.
fn is_replaced(site: &mut Site, lost: usize) {
    let (id, others) = (id_of(site, lost), site.all_but(lost));
    let began = Instant::now();
    site.boards[lost].kill();
    let at = others[0];
    let is_replaced = |site: &Site| {
        let members = site.members(at);
        members.iter().filter(|member| is_voter(member)).count() == 3 && !votes(site, at, id)
    };
    wait(site, "three vote again, without the dead", is_replaced);
    let took = began.elapsed();
    assert!(
        took >= Duration::from_secs(5),
        "replaced after {took:?} already: that may have been a restart"
    );
    site.boards[lost].spawn();
    site.wait_until_serving(lost);
    site.wait_for_log(lost, "this board is a learner now");
    assert_eq!(id_of(site, lost), id, "a board with its old data must keep its id");
    print_uncaptured(&format!("{} was replaced after {took:?}", name(lost)));
}

#[test]
fn a_voter_killed_for_good_is_replaced() {
    for seed in seeds("a_voter_killed_for_good_is_replaced", 1) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut book = Book::new();
        let Some(mut site) = with_spares(5, &mut book) else { return };
        let all = site.all();
        let (written, pause) = meanwhile(&mut site, &all, |site| {
            // The lost board is the leader or a voter that follows.
            let leader = site.leader_among(&site.all());
            let voters = site
                .all_but(leader)
                .into_iter()
                .filter(|place| votes(site, leader, id_of(site, *place)));
            let voter = rng.choice(voters.collect::<Vec<_>>()).expect("three vote");
            let lost = if rng.bool() { leader } else { voter };
            is_replaced(site, lost);
        });
        print_uncaptured(&format!("{} writes, none for {pause:?}", written.len()));
        assert!(
            pause.is_within(PAUSE_MAX),
            "no write was accepted for {pause:?}\n{}",
            site.log_tails()
        );
        book.extend(written);
        is_one_cluster(&site, &site.all(), 3, &book);
    }
}

/// After a board has got a new card, the same URL makes it a member again, and its old member is
/// removed.
#[test]
fn a_board_that_lost_its_disk_comes_back_by_itself() {
    let mut book = Book::new();
    let Some(mut site) = with_spares(4, &mut book) else { return };
    let all = site.all();
    let (written, _) = meanwhile(&mut site, &all, |site| {
        for place in [2, 3] {
            let id = id_of(site, place);
            site.boards[place].kill();
            site.wipe(place);
            site.boards[place].spawn();
            site.wait_until_serving(place);
            let new = id_of(site, place);
            assert_ne!(new, id, "a board without its old votes must get a new id");
            let is_gone = |site: &Site| {
                !site.members_in_time(0).iter().any(|member| unsigned(&member["ID"]) == id)
            };
            wait(site, "the old member is removed", is_gone);
            // Wait for three voters: with only two, the cluster would lose its majority when
            // another board loses its data.
            let are_three =
                |site: &Site| site.members(0).iter().filter(|member| is_voter(member)).count() == 3;
            wait(site, "three vote again", are_three);
        }
    });
    book.extend(written);
    is_one_cluster(&site, &site.all(), 3, &book);
    // A wrong attempt to connect under the old id must not cause any trouble.
    for place in [2, 3] {
        let said = site.boards[place].log();
        assert!(!said.contains("peer handshake with"), "{said}");
    }
}

/// The next leader was not the leader while the old member ran, but it remembers that board as a
/// follower, too. So the lost member is removed soon, not after ten minutes.
#[test]
fn a_leader_that_lost_its_disk_is_replaced_soon() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3", FOR_ALL], &mut book);
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url, FOR_ALL]));
    is_one_cluster(&site, &site.all(), 3, &book);
    // The first board runs with the same command as the others.
    site.boards[0].kill();
    site.serve(0, &["--discovery", &url, FOR_ALL]);
    is_one_cluster(&site, &site.all(), 3, &book);
    let leader = site.leader_among(&site.all());
    let (id, other) = (id_of(&site, leader), site.all_but(leader)[0]);
    site.boards[leader].kill();
    site.wipe(leader);
    site.boards[leader].spawn();
    let began = Instant::now();
    wait(&site, "the old leader is removed", |site| {
        let members = site.members(other);
        !members.is_empty() && !members.iter().any(|member| unsigned(&member["ID"]) == id)
    });
    print_uncaptured(&format!("the old leader was removed after {:?}", began.elapsed()));
    site.wait_until_serving(leader);
    assert_ne!(id_of(&site, leader), id);
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// Some makers sell boards with equal serial numbers. An absent board must not be taken for its
/// twin, whichever board is the leader and whatever it remembers.
#[test]
fn an_absent_board_is_not_taken_for_its_twin() {
    let Some(mut site) = Site::build(4) else { return };
    let twins = [2, 3];
    twins.iter().for_each(|place| site.net().add_interface_with_mac(*place, "00:11:22:33:44:55"));
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3", REPLACE_AFTER, FOR_ALL], &mut book);
    (1..4).for_each(|place| site.serve(place, &["--discovery", &url, FOR_ALL]));
    is_one_cluster(&site, &site.all(), 3, &book);
    wait(&site, "a board logs that the twins are different boards", |site| {
        site.boards.iter().any(|board| board.log().contains("are different boards with the same"))
    });
    let leader = site.leader_among(&site.all());
    let away = *twins.iter().find(|place| **place != leader).expect("one leads");
    let (id, at) = (id_of(&site, away), site.all_but(away)[0]);
    site.boards[away].kill();
    // After these restarts, no leader has seen both twins at the same time while it was the leader,
    // nor as a follower that remembers.
    for place in site.all_but(away) {
        site.boards[place].kill();
        site.boards[place].spawn();
        site.wait_until_serving(place);
    }
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(20) {
        let members = site.members(at);
        let is_in =
            members.is_empty() || members.iter().any(|member| unsigned(&member["ID"]) == id);
        assert!(is_in, "the absent board was taken for its twin\n{}", site.log_tails());
        thread::sleep(Duration::from_millis(200));
    }
    site.boards[away].spawn();
    site.wait_until_serving(away);
    assert_eq!(id_of(&site, away), id);
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// While a board is off, another takes its place, a third comes back as a new member, and the
/// leader restarts.
#[test]
fn a_board_comes_back_after_the_others_have_changed() {
    let mut book = Book::new();
    let Some(mut site) = with_spares(4, &mut book) else { return };
    let leader = site.leader_among(&site.all());
    let others = site.all_but(leader);
    let off = *others
        .iter()
        .find(|place| votes(&site, leader, id_of(&site, **place)))
        .expect("three vote");
    let id = id_of(&site, off);
    site.boards[off].kill();
    wait(&site, "three vote without it", |site| {
        !votes(site, leader, id)
            && site.members(leader).iter().filter(|member| is_voter(member)).count() == 3
    });
    let lost = *others.iter().find(|place| **place != off).expect("four boards");
    site.boards[lost].kill();
    site.wipe(lost);
    site.boards[lost].spawn();
    site.wait_until_serving(lost);
    site.boards[leader].kill();
    site.boards[leader].spawn();
    site.wait_until_serving(leader);
    site.boards[off].spawn();
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// The founder has created the cluster, its keys and its first token. The others have all of that,
/// too.
#[test]
fn the_founder_that_lost_its_disk_comes_back_by_the_same_url() {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "creating the cluster, which waits for 3 boards");
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    // The others receive the CA's key about when they become voters.
    [1, 2]
        .into_iter()
        .for_each(|place| site.wait_for_log(place, "it can admit boards from now on"));
    site.boards[0].kill();
    site.wipe(0);
    site.boards[0].spawn();
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    assert_eq!(
        site.boards[0].log().matches("is creating the cluster").count(),
        1,
        "the board has founded a second cluster"
    );
}

/// The URL names only this board itself. It learns the addresses of the others when they try to
/// connect to it.
#[test]
fn the_first_board_that_lost_its_disk_comes_back_by_its_own_url() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    is_one_cluster(&site, &site.all(), 3, &book);
    [1, 2]
        .into_iter()
        .for_each(|place| site.wait_for_log(place, "it can admit boards from now on"));
    site.boards[0].kill();
    site.wipe(0);
    site.serve(0, &["--discovery", &url]);
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// A removed board ends at each start and says so. Without its data, it can join as a new member.
#[test]
fn a_removed_board_can_join_again_without_its_data() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    site.join(1, &url);
    let id = id_of(&site, 1);
    let said = site.command(0, &["member", "remove", &format!("{id:x}")]);
    assert_eq!(said.status, 0, "{said:?}");
    let line = how_it_ended(&mut site, 1);
    assert!(line.contains("removed"), "{line}");
    site.boards[1].spawn();
    let line = how_it_ended(&mut site, 1);
    assert!(line.contains("removed"), "{line}");
    site.wipe(1);
    site.join(1, &url);
    assert_ne!(id_of(&site, 1), id);
    is_one_cluster(&site, &site.all(), 1, &book);
}

const NOWHERE: &str = "--initial-advertise-peer-urls=https://10.77.0.200:2380";

/// Admits board 1 with an advertised address where it cannot be reached, and kills it before any
/// member has connected to it. Gives its id.
fn let_in_and_off(site: &mut Site, url: &str) -> u64 {
    site.serve(1, &["--discovery", url, NOWHERE]);
    site.wait_for_log(1, "serving clients at");
    site.boards[1].kill();
    let own = id_of(site, 0);
    let mut others = site.members_in_time(0).into_iter().map(|member| unsigned(&member["ID"]));
    others.find(|id| *id != own).expect("it was let in")
}

/// The board knows no members, and no member can find it, because it has moved.
#[test]
fn a_new_member_moves_before_others_have_reached_it() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    let_in_and_off(&mut site, &url);
    site.serve(1, &["--discovery", &url]);
    is_one_cluster(&site, &site.all(), 1, &book);
}

/// No member tries to connect to the board any more.
#[test]
fn a_new_member_is_removed_before_others_have_reached_it() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    let id = let_in_and_off(&mut site, &url);
    let said = site.command(0, &["member", "remove", &format!("{id:x}")]);
    assert_eq!(said.status, 0, "{said:?}");
    site.serve(1, &["--discovery", &url]);
    let line = how_it_ended(&mut site, 1);
    assert!(line.contains("was removed") && line.contains("solder invite"), "{line}");
    site.wipe(1);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 1, &book);
}

/// The board logs this only after a time that is longer than any election.
#[test]
fn a_member_that_no_other_contacts_says_so() {
    let Some(mut site) = Site::build(2) else { return };
    let url = first_board(&mut site, &[], &mut Book::new());
    let_in_and_off(&mut site, &url);
    site.boards[0].kill();
    site.serve(1, &["--discovery", &url]);
    site.wait_for_log(
        1,
        "this board was admitted to the cluster, but no member has connected to it",
    );
    site.boards[0].spawn();
    site.wait_until_serving(1);
}
