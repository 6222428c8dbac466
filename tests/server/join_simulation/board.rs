//! A board on its way from nothing to a member, in steps. The power may fail after each. The order
//! is that of `join` and `run/beginning`.

use solder_node::join::registration_id;

use super::service::{SECRET, TOKEN};

/// The data that survives a power cut.
#[derive(Clone, Debug, Default)]
pub(crate) struct Card {
    /// Identifies the board. Random, made once for each card.
    pub(crate) key: Option<u32>,
    /// Made from the key and the URL's secret.
    pub(crate) id: Option<String>,
    pub(crate) formation: bool,
    pub(crate) certificate: bool,
    /// The cluster of its data, given by the key of its founder, from which the cluster's id is
    /// made.
    pub(crate) data: Option<u32>,
}

/// The state of a board's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Life {
    Off,
    Begins,
    /// It must ask the service for the registered boards.
    Looks,
    /// It waits for an answer. Without one it asks again.
    Waits,
    /// It stores that it founds a cluster of `size`.
    Founds(Founds),
    /// It was admitted to the cluster of this founder.
    IsLetIn(u32, LetIn),
    /// It serves its data.
    Member,
    /// It has ended with a message that says what to do.
    GivenUp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Founds {
    KeepsFormation,
    MakesAuthority,
    MakesCluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LetIn {
    KeepsCertificate,
    MakesStore,
}

#[derive(Debug)]
pub(crate) struct Board {
    pub(crate) card: Card,
    pub(crate) life: Life,
    /// The number of its current start. Answers to questions of earlier starts are ignored.
    pub(crate) lives: u32,
    /// How often the founder did not answer.
    pub(crate) in_vain: u32,
}

impl Board {
    pub(crate) fn new() -> Board {
        Board { card: Card::default(), life: Life::Off, lives: 0, in_vain: 0 }
    }

    pub(crate) fn id(&self) -> Option<String> {
        self.card.id.clone()
    }

    pub(crate) fn is_on(&self) -> bool {
        self.life != Life::Off
    }

    pub(crate) fn switch_on(&mut self) {
        (self.life, self.lives, self.in_vain) = (Life::Begins, self.lives + 1, 0);
    }

    pub(crate) fn switch_off(&mut self) {
        self.life = Life::Off;
    }

    /// Starts the board. Its card decides which step comes next.
    pub(crate) fn begin(&mut self, new_key: u32) {
        let key = *self.card.key.get_or_insert(new_key);
        self.card
            .id
            .get_or_insert_with(|| registration_id(&SECRET, TOKEN, &u64::from(key).to_be_bytes()));
        self.life = match self.card {
            Card { data: Some(_), .. } => Life::Member,
            Card { formation: true, .. } => Life::Founds(Founds::MakesAuthority),
            _ => Life::Looks,
        };
        assert_ne!(key, 0, "keys are drawn");
    }

    /// Takes a step of founding. Returns the cluster that it creates, if any.
    pub(crate) fn found(&mut self, at: Founds) -> Option<u32> {
        let key = self.card.key.expect("a board that founds has a key");
        match at {
            Founds::KeepsFormation => {
                self.card.formation = true;
                self.life = Life::Founds(Founds::MakesAuthority);
            }
            Founds::MakesAuthority => {
                self.card.certificate = true;
                self.life = Life::Founds(Founds::MakesCluster);
            }
            Founds::MakesCluster => {
                self.card.data = Some(key);
                self.life = Life::Member;
                return Some(key);
            }
        }
        None
    }

    pub(crate) fn come_in(&mut self, cluster: u32, at: LetIn) {
        match at {
            LetIn::KeepsCertificate => {
                self.card.certificate = true;
                self.life = Life::IsLetIn(cluster, LetIn::MakesStore);
            }
            LetIn::MakesStore => {
                self.card.data = Some(cluster);
                self.life = Life::Member;
            }
        }
    }

    /// The cluster to which it can admit boards. Only the founder has the CA key at first; other
    /// members get it later.
    pub(crate) fn lets_in(&self) -> Option<u32> {
        let founded = self.card.data.filter(|cluster| Some(*cluster) == self.card.key);
        founded.filter(|_| self.life == Life::Member)
    }
}
