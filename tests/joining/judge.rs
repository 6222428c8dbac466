//! Checks that the boards are one cluster, and that it is in order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use test_support::cluster::{name, unsigned};
use test_support::wait::{TIMEOUT, until_ok};

use super::site::Site;

/// Forming a cluster takes many steps in a row. A learner that stalls on a busy machine must also
/// become stable and test its connections again before it is promoted.
const FORMATION_TIMEOUT: Duration = TIMEOUT.saturating_mul(3);

/// The keys and values that clients were told are stored.
pub(crate) type Book = BTreeMap<String, String>;

/// The number of voters in a cluster of so many boards: an odd number, and at most `most`.
pub(crate) fn voters_of(boards: usize, most: usize) -> usize {
    let count = boards.min(most);
    count - (count + 1) % 2
}

/// Waits until these boards, and no others, are the members of one cluster with this number of
/// voters. Then each board must accept a write, hold everything that the book holds, and have the
/// same hash as the others.
pub(crate) fn is_one_cluster(site: &Site, who: &[usize], voters: usize, book: &Book) {
    until_ok(FORMATION_TIMEOUT, || looks_right(site, who, voters));
    let (first, all_write) = (who[0], who.iter().map(|place| write(site, *place)));
    let last = all_write.max().expect("there are boards");
    let of_first = hash(site, first, last);
    for place in who {
        let found = hash(site, *place, last);
        assert_eq!(found, of_first, "{} and {} differ at {last}", name(first), name(*place));
        assert_holds(site, *place, book);
        wait_until_ready(site, *place);
    }
}

/// Learners are ready, too: they answer every request.
fn wait_until_ready(site: &Site, place: usize) {
    until_ok(TIMEOUT, || match site.get(place, "/readyz") {
        Ok(answer) if answer.status == 200 => Ok(()),
        other => Err((name(place), other.map(|answer| answer.text().to_owned()))),
    });
}

fn looks_right(site: &Site, who: &[usize], voters: usize) -> Result<(), String> {
    let (mut clusters, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for place in who {
        let status =
            site.status(*place).ok_or_else(|| format!("{} does not answer", name(*place)))?;
        clusters.insert(status.cluster);
        ids.insert(status.id);
    }
    if clusters.len() != 1 || ids.len() != who.len() {
        return Err(format!("clusters {clusters:x?}, members {ids:x?} of {} boards", who.len()));
    }
    who.iter().try_for_each(|place| knows_all(site, *place, who, voters, &ids))
}

fn knows_all(
    site: &Site,
    place: usize,
    who: &[usize],
    voters: usize,
    ids: &BTreeSet<u64>,
) -> Result<(), String> {
    let members = site.members(place);
    let known: BTreeSet<u64> = members.iter().map(|member| unsigned(&member["ID"])).collect();
    let names: BTreeSet<&str> =
        members.iter().filter_map(|member| member["name"].as_str()).collect();
    let voting = members.iter().filter(|member| member["isLearner"] != Value::Bool(true)).count();
    let urls: BTreeSet<&str> =
        members.iter().filter_map(|member| member["peerURLs"][0].as_str()).collect();
    let expected: BTreeSet<String> =
        who.iter().map(|place| format!("https://{}", site.net().address(*place, 2380))).collect();
    let is_right = known == *ids
        && names.len() == who.len()
        && voting == voters
        && urls.into_iter().eq(expected.iter().map(String::as_str));
    if is_right {
        Ok(())
    } else {
        Err(format!(
            "{} knows {known:x?} of {ids:x?}, {voting} voters of {voters}, called {names:?}, and not all where they are: {members:?}",
            name(place)
        ))
    }
}

/// Writes a key on this board, which shows that it accepts writes. Gives the revision.
fn write(site: &Site, place: usize) -> i64 {
    let key = format!("judged/{}", name(place));
    site.client(place, TIMEOUT, |client| {
        client.retry(TIMEOUT, |client| client.put(key.as_bytes(), b""))
    })
}

fn hash(site: &Site, place: usize, revision: i64) -> Value {
    let ask = json!({"revision": revision.to_string()});
    let answer = site.client(place, TIMEOUT, |client| {
        client.retry(TIMEOUT, |client| {
            // After a linearizable read, the board has applied everything up to then.
            client.get(b"alive")?;
            client.call("/v3/maintenance/hashkv", &ask)
        })
    });
    json!([answer["hash"], answer["compact_revision"]])
}

fn assert_holds(site: &Site, place: usize, book: &Book) {
    let held: Book = site.client(place, TIMEOUT, |client| {
        let rows = client.retry(TIMEOUT, |client| client.prefix(b"book/")).kvs.into_iter();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("it was text");
        rows.map(|row| (text(row.key), text(row.value))).collect()
    });

    let lost: Vec<_> = book.iter().filter(|(key, value)| held.get(*key) != Some(value)).collect();
    assert!(lost.is_empty(), "{} has lost {lost:?}\n{}", name(place), site.log_tails());
}
