//! Selects the keys that a lookup needs, for when it has to read the store. There is no I/O here.

use solder_base::types::KeyRange;
use solder_base::types::reserved::DRAINS_PREFIX;

use super::entry::{Board, Query};
use crate::names::{
    REGISTRATION_PREFIXES, SERVICES_PREFIX, dns_label, parse_instance_key, parse_registration_key,
};

/// Every scope includes the boards and the drains.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope<'a> {
    AllServices,
    NoServices,
    Service(&'a str),
    /// The services that have this DNS label.
    Label(&'a str),
    /// The instances on the board with this name.
    Board(&'a str),
}

impl<'a> Scope<'a> {
    pub(super) fn of(query: &'a Query) -> Scope<'a> {
        match (&query.service, &query.board) {
            (Some(service), _) => Scope::Service(service),
            (None, Some(board)) => Scope::Board(board),
            (None, None) => Scope::AllServices,
        }
    }

    /// The ranges to read. Registrations come before instances, because the catalog treats the key
    /// of a registered instance differently.
    pub(super) fn ranges(self) -> Vec<KeyRange> {
        let mut prefixes = match self {
            Scope::AllServices | Scope::Board(_) => vec![String::new()],
            Scope::NoServices => Vec::new(),
            // Boards write names in lower case, but a client's key may have any spelling.
            Scope::Service(name) => vec![name.to_ascii_lowercase() + "/", format!("{name}/")],
            // A name equals its label up to the first separator.
            Scope::Label(label) => label.split('-').take(1).map(str::to_owned).collect(),
        };
        prefixes.dedup();

        let mut ranges = vec![KeyRange::prefix(DRAINS_PREFIX.as_bytes())];
        for root in REGISTRATION_PREFIXES.into_iter().chain([SERVICES_PREFIX]) {
            for prefix in &prefixes {
                ranges.push(KeyRange::prefix(format!("{root}{prefix}").as_bytes()));
            }
        }
        ranges
    }

    /// Returns whether a key from `ranges` is needed.
    pub(super) fn includes(self, key: &[u8], members: &[Board]) -> bool {
        match self {
            Scope::AllServices | Scope::NoServices | Scope::Service(_) => true,
            Scope::Label(label) => service_and_board(key, members)
                .is_none_or(|(service, _)| service == label || dns_label(&service) == label),
            Scope::Board(name) => {
                service_and_board(key, members).is_none_or(|(_, board)| board == Some(name))
            }
        }
    }
}

/// Returns `None` for a key that names no instance. A removed member's key has no board.
fn service_and_board<'a>(key: &'a [u8], members: &'a [Board]) -> Option<(String, Option<&'a str>)> {
    if let Some((id, board)) = parse_instance_key(key) {
        return Some((id.service, Some(board)));
    }

    let (id, member) = parse_registration_key(key)?;
    let board = members.iter().find(|board| board.id == member);
    Some((id.service, board.map(|board| board.name.as_str())))
}
