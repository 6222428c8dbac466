//! Decides a joining board's next step from the registrations that a discovery service lists.
//!
//! - One token creates one cluster, and only the board that registered first founds it. Registrations never change, so
//!   all boards reach the same decision at any time.
//! - A founder that has lost its data does not found the cluster again, because others may have joined it since.
//! - A *foreign* registration was made without the URL's secret, by a client that knows only the token or by a real
//!   etcd member. It may also belong to one of the cluster's real boards, if this board was given a different URL. So
//!   if there are foreign registrations, a single board never founds a cluster.
//!
//! This module does no I/O. `tests/joining/simulation` runs it against the service's own logic, with injected faults.

use super::{id::is_of_secret, url::SECRET_BYTES};
use crate::peer::PeerUrl;

/// The expected cluster size and the registrations for one token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    pub size: u32,
    /// In the order in which they registered; the first founds the cluster.
    pub boards: Vec<Board>,
    /// Registrations that were made without the secret.
    pub strangers: Vec<Board>,
}

impl Registered {
    /// Splits the listed registrations into those made with this secret and foreign ones.
    pub fn new(
        size: u32,
        told: impl IntoIterator<Item = Board>,
        secret: &[u8; SECRET_BYTES],
        token: &str,
    ) -> Registered {
        let (boards, strangers) = told.into_iter().partition(|board| is_of_secret(secret, token, &board.id));
        Registered { size, boards, strangers }
    }

    /// How many boards must have registered before the first founds the cluster.
    pub(super) fn needed(&self) -> usize {
        if self.strangers.is_empty() { 1 } else { (self.size as usize / 2 + 1).max(2) }
    }
}

/// A board that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Board {
    pub id: String,
    pub name: String,
    pub urls: Vec<PeerUrl>,
}

impl Board {
    /// Parses a registration: `NAME=URL,NAME=URL`. URLs that are not valid are left out.
    pub fn of_value(id: String, value: &str) -> Board {
        let pairs = || value.split(',').filter_map(|pair| pair.split_once('='));
        let name = pairs().map(|(name, _)| name).next().unwrap_or_default().to_owned();
        Board { id, name, urls: pairs().filter_map(|(_, url)| PeerUrl::parse(url).ok()).collect() }
    }

    pub(super) fn is_at_one_of(&self, urls: &[String]) -> bool {
        self.urls.iter().any(|url| urls.contains(&url.to_string()))
    }
}

/// What the board does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn<'r> {
    /// The token has a free slot for this board.
    Register,
    /// This board registered first, so it founds the cluster.
    Found(&'r Board),
    /// This board registered first and has founded the cluster, but has lost its data.
    HasFounded,
    /// Wait: this board is the first with its secret, but there are foreign registrations and too few others.
    Doubt,
    /// Any of these boards may admit this one, once there is a cluster.
    Ask(Vec<&'r Board>),
}

/// Returns the next step for the board `id`. `has_certificate` means that it has been a member of a cluster before.
pub fn turn<'r>(registered: &'r Registered, id: &str, has_certificate: bool) -> Turn<'r> {
    let Registered { size, boards, .. } = registered;
    let is_in = boards.iter().any(|board| board.id == id);
    match boards.first() {
        _ if !is_in && boards.len() < *size as usize => Turn::Register,
        Some(first) if first.id == id && has_certificate => Turn::HasFounded,
        Some(first) if first.id == id && boards.len() < registered.needed() => Turn::Doubt,
        Some(first) if first.id == id => Turn::Found(first),
        _ => Turn::Ask(boards.iter().filter(|board| board.id != id).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered(size: u32, ids: &[&str]) -> Registered {
        let board = |id: &&str| Board::of_value((*id).into(), "b=https://10.0.0.1:2380");
        Registered { size, boards: ids.iter().map(board).collect(), strangers: Vec::new() }
    }

    #[test]
    fn turns_without_strangers() {
        let at =
            |size, ids: &[&str], has_certificate| match turn(&registered(size, ids), "b", has_certificate) {
                Turn::Register => "registers".to_owned(),
                Turn::Found(_) => "founds".to_owned(),
                Turn::HasFounded => "has founded".to_owned(),
                Turn::Doubt => panic!("there are no strangers"),
                Turn::Ask(boards) => {
                    format!("asks {}", boards.iter().map(|board| board.id.as_str()).collect::<String>())
                }
            };
        assert_eq!(at(3, &[], false), "registers");
        assert_eq!(at(3, &["a", "c"], false), "registers");
        assert_eq!(at(3, &["b"], false), "founds");
        assert_eq!(at(3, &["b", "a", "c"], false), "founds");
        assert_eq!(at(3, &["b", "a"], true), "has founded");
        assert_eq!(at(3, &["a", "b"], false), "asks a");
        // Too late to form the cluster with them, but they can still admit this board.
        assert_eq!(at(3, &["a", "c", "d"], false), "asks acd");
    }

    #[test]
    fn founding_beside_strangers() {
        let turn_of = |size, ids: &[&str], has_certificate| {
            let strangers = registered(size, &["x"]).boards;
            let registered = Registered { strangers, ..registered(size, ids) };
            match turn(&registered, "b", has_certificate) {
                Turn::Found(_) => "founds",
                Turn::Doubt => "doubts",
                Turn::HasFounded => "has founded",
                Turn::Register => "registers",
                Turn::Ask(_) => "asks",
            }
        };
        // Strangers do not use up slots.
        assert_eq!(turn_of(1, &[], false), "registers");
        assert_eq!(turn_of(3, &["a", "c"], false), "registers");
        for (size, ids, what) in [
            (1, &["b"][..], "doubts"),
            (2, &["b"], "doubts"),
            (2, &["b", "a"], "founds"),
            (3, &["b", "a"], "founds"),
            (5, &["b", "a"], "doubts"),
            (5, &["b", "a", "c"], "founds"),
            (5, &["a", "b", "c"], "asks"),
        ] {
            assert_eq!(turn_of(size, ids, false), what, "{size}: {ids:?}");
        }
        assert_eq!(turn_of(5, &["b", "a"], true), "has founded");
    }

    #[test]
    fn a_registration_without_the_secret_is_a_stranger() {
        let (secret, token) = ([7; SECRET_BYTES], "0123");
        let value = "b=https://10.0.0.1:2380";
        let own = super::super::id_of(&secret, token, &[1; 32]);
        let others = super::super::id_of(&[8; SECRET_BYTES], token, &[1; 32]);
        let told = ["8e9e05c52164694d", &others, &own].map(|id| Board::of_value(id.into(), value));
        let registered = Registered::new(3, told, &secret, token);
        assert_eq!(registered.boards.iter().map(|board| &*board.id).collect::<Vec<_>>(), [&own]);
        assert_eq!(registered.strangers.len(), 2);
    }
}
