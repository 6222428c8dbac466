//! Decides a joining board's next step from the registrations that a discovery service lists.
//!
//! A *token* identifies one planned cluster at the service, and has one slot for each expected
//! board. The join URL holds the token and a secret.
//!
//! - One token creates one cluster, and only the board that registered first founds it.
//!   Registrations never change, so all boards reach the same decision at any time.
//! - A founder that has lost its data does not found the cluster again, because others may have
//!   joined it since.
//! - A *foreign* registration was made without the URL's secret, by a client that knows only the
//!   token or by a real etcd member. It may also belong to one of the cluster's real boards, if
//!   this board was given a different URL. So if there are foreign registrations, a single board
//!   never founds a cluster.
//!
//! This module does no I/O. `tests/core/cluster/joining/simulation` runs it against the service's own
//! logic, with injected faults.

use solder_peer::PeerUrl;

use super::registration_id::verify_id;
use super::url::SECRET_BYTES;

/// The expected cluster size and the registrations for one token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registrations {
    pub size: u32,
    /// In the order in which they registered; the first founds the cluster.
    pub boards: Vec<RegisteredBoard>,
    /// Registrations that were made without the secret.
    pub foreign: Vec<RegisteredBoard>,
}

impl Registrations {
    /// Splits the listed registrations into those made with this secret and foreign ones.
    pub fn new(
        size: u32,
        listed: impl IntoIterator<Item = RegisteredBoard>,
        secret: &[u8; SECRET_BYTES],
        token: &str,
    ) -> Registrations {
        let (boards, foreign) =
            listed.into_iter().partition(|board| verify_id(secret, token, &board.id));
        Registrations { size, boards, foreign }
    }

    /// How many boards must have registered before the first founds the cluster. Without foreign
    /// registrations, one is enough. With them, it takes a majority of the expected size and at
    /// least two, so that two groups with different secrets do not both found a cluster.
    pub(super) fn required_to_found(&self) -> usize {
        if self.foreign.is_empty() {
            return 1;
        }

        let majority = self.size as usize / 2 + 1;
        majority.max(2)
    }
}

/// A board that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisteredBoard {
    pub id: String,
    pub name: String,
    pub urls: Vec<PeerUrl>,
}

impl RegisteredBoard {
    /// Parses a registration: `NAME=URL,NAME=URL`. URLs that are not valid are left out.
    pub fn parse(id: String, value: &str) -> RegisteredBoard {
        let pairs: Vec<_> = value.split(',').filter_map(|pair| pair.split_once('=')).collect();
        let name = pairs.first().map_or("", |&(name, _)| name);
        let urls = pairs.iter().filter_map(|(_, url)| PeerUrl::parse(url).ok()).collect();
        RegisteredBoard { id, name: name.to_owned(), urls }
    }

    pub(super) fn has_any_url(&self, urls: &[String]) -> bool {
        self.urls.iter().any(|url| urls.contains(&url.to_string()))
    }
}

/// What the board does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinStep<'r> {
    /// The token has a free slot for this board.
    Register,
    /// This board registered first, so it founds the cluster.
    FoundCluster(&'r RegisteredBoard),
    /// This board registered first and has founded the cluster, but has lost its data.
    AlreadyFounded,
    /// Wait: this board is the first with its secret, but there are foreign registrations and too
    /// few others.
    WaitForMore,
    /// Any of these boards may admit this one, once there is a cluster.
    Join(Vec<&'r RegisteredBoard>),
}

/// Returns the next step for the board `id`. `has_certificate` means that it has been a member of a
/// cluster before.
///
/// The first rule that applies wins:
///
/// 1. A board that has not registered does so, if a slot is free.
/// 2. The first board founds the cluster, unless it has done so before or too few boards have
///    registered.
/// 3. Every other board asks the registered boards to admit it, even if it found no free slot.
pub fn next_step<'r>(
    registrations: &'r Registrations,
    id: &str,
    has_certificate: bool,
) -> JoinStep<'r> {
    let Registrations { size, boards, .. } = registrations;
    let is_registered = boards.iter().any(|board| board.id == id);
    let has_free_slot = boards.len() < *size as usize;
    if !is_registered && has_free_slot {
        return JoinStep::Register;
    }

    if let Some(first) = boards.first()
        && first.id == id
    {
        if has_certificate {
            return JoinStep::AlreadyFounded;
        }
        if boards.len() < registrations.required_to_found() {
            return JoinStep::WaitForMore;
        }
        return JoinStep::FoundCluster(first);
    }

    JoinStep::Join(boards.iter().filter(|board| board.id != id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::new_board::registration_id::registration_id;

    fn registered(size: u32, ids: &[&str]) -> Registrations {
        let board = |id: &&str| RegisteredBoard::parse((*id).into(), "b=https://10.0.0.1:2380");
        Registrations { size, boards: ids.iter().map(board).collect(), foreign: Vec::new() }
    }

    /// Describes the next step of the board "b".
    fn describe_step(registrations: &Registrations, has_certificate: bool) -> String {
        match next_step(registrations, "b", has_certificate) {
            JoinStep::Register => "registers".to_owned(),
            JoinStep::FoundCluster(_) => "founds".to_owned(),
            JoinStep::AlreadyFounded => "has founded".to_owned(),
            JoinStep::WaitForMore => "waits".to_owned(),
            JoinStep::Join(boards) => {
                let ids: String = boards.iter().map(|board| board.id.as_str()).collect();
                format!("asks {ids}")
            }
        }
    }

    #[test]
    fn the_first_board_founds_the_cluster_and_the_others_join() {
        let step =
            |ids: &[&str], has_certificate| describe_step(&registered(3, ids), has_certificate);

        assert_eq!(step(&[], false), "registers");
        assert_eq!(step(&["a", "c"], false), "registers");
        assert_eq!(step(&["b"], false), "founds");
        assert_eq!(step(&["b", "a", "c"], false), "founds");
        assert_eq!(step(&["b", "a"], true), "has founded");
        assert_eq!(step(&["a", "b"], false), "asks a");
        // Too late to form the cluster with them, but they can still admit this board.
        assert_eq!(step(&["a", "c", "d"], false), "asks acd");
    }

    #[test]
    fn foreign_registrations_make_the_founder_wait_for_a_majority() {
        let step = |size, ids: &[&str], has_certificate| {
            let foreign = registered(size, &["x"]).boards;
            let registrations = Registrations { foreign, ..registered(size, ids) };
            describe_step(&registrations, has_certificate)
        };

        // Foreign registrations do not use up slots.
        assert_eq!(step(1, &[], false), "registers");
        assert_eq!(step(3, &["a", "c"], false), "registers");

        for (size, ids, expected) in [
            (1, &["b"][..], "waits"),
            (2, &["b"], "waits"),
            (2, &["b", "a"], "founds"),
            (3, &["b", "a"], "founds"),
            (5, &["b", "a"], "waits"),
            (5, &["b", "a", "c"], "founds"),
            (5, &["a", "b", "c"], "asks ac"),
        ] {
            assert_eq!(step(size, ids, false), expected, "{size}: {ids:?}");
        }
        assert_eq!(step(5, &["b", "a"], true), "has founded");
    }

    #[test]
    fn a_registration_without_the_secret_is_foreign() {
        let secret = [7; SECRET_BYTES];
        let token = "0123";
        let own = registration_id(&secret, token, &[1; 32]);
        let with_other_secret = registration_id(&[8; SECRET_BYTES], token, &[1; 32]);
        let listed = registered(3, &["8e9e05c52164694d", &with_other_secret, &own]).boards;

        let registrations = Registrations::new(3, listed, &secret, token);

        assert_eq!(registrations.boards.iter().map(|board| &*board.id).collect::<Vec<_>>(), [&own]);
        assert_eq!(registrations.foreign.len(), 2);
    }
}
