//! Assigns the identifiers of boards and entities in Home Assistant.
//!
//! Home Assistant stores an entity's settings under its identifier. So an assigned identifier must
//! never change, whichever devices are added later.
//!
//! Identifiers allow fewer characters than names, so names can collide: `a b` and `a_b` both map to
//! `a_b`. The name that already has the identifier keeps it, according to the retained configs at
//! the broker. The other name gets a suffix that depends only on its full name.
//!
//! An entity's *key* is unique within its board, and its full identifier is `BOARD_ID-KEY`. Its
//! *platform* is its type in Home Assistant, such as `switch`.

use std::collections::{BTreeMap, BTreeSet};

use solder_control::device::DeviceName;

use super::topics::Topics;

/// A Home Assistant entity: a device, or the additional slider of a dimmable device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entity {
    pub(super) device: DeviceName,
    pub(super) is_slider: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Identifiers {
    /// This cluster's topics. All of its identifiers start with the topic prefix.
    pub(super) topics: Topics,
    /// The identifier of each board, by the board's name.
    boards: BTreeMap<String, String>,
    /// For each entity, the part of its identifier that follows the board's identifier, and its
    /// platform.
    entities: BTreeMap<Entity, (String, String)>,
    /// The full identifiers that are in use, with their platforms. Home Assistant distinguishes
    /// entities by platform too, so version 0.1 may have used one identifier twice.
    taken: BTreeSet<(String, String)>,
}

impl Identifiers {
    pub(super) fn new(topics: Topics) -> Identifiers {
        Identifiers { topics, ..Identifiers::default() }
    }

    /// Assigns identifiers to the boards and entities that have none. Each entity is given with its
    /// platform.
    pub(super) fn assign(&mut self, entities: &[(Entity, &str)]) {
        let mut boards: Vec<&str> =
            entities.iter().map(|(entity, _)| &*entity.device.board).collect();
        // Names that are already valid identifiers have priority.
        boards.sort_by_key(|board| (sanitize(board) != **board, *board));
        for board in boards {
            if !self.boards.contains_key(board) {
                let id = unused_id(&sanitize(board), board, |id| {
                    self.boards.values().any(|taken| taken == id)
                });
                self.boards.insert(board.to_owned(), id);
            }
        }
        let mut new: Vec<_> =
            entities.iter().filter(|(entity, _)| !self.entities.contains_key(entity)).collect();
        // Earlier entities win a collision: devices before sliders, and then names that need no
        // sanitizing.
        new.sort_by_key(|(entity, _)| {
            (entity.is_slider, sanitize(&entity.device.name) != entity.device.name, entity)
        });
        for (entity, platform) in new {
            let board = self.board(&entity.device.board);
            let suffix = if entity.is_slider { "-level" } else { "" };
            let preferred = format!("{}{suffix}", sanitize(&entity.device.name));
            let key = unused_id(&preferred, &format!("{}{suffix}", entity.device), |key| {
                let full_id = format!("{board}-{key}");
                // The empty platform sorts first, so this finds the identifier under any platform.
                let next = self.taken.range((full_id.clone(), String::new())..).next();
                next.is_some_and(|(taken, _)| *taken == full_id)
            });
            self.insert(entity, &key, platform);
        }
    }

    /// Records the identifier that Home Assistant already uses for a board.
    /// Does nothing if a board already has this identifier.
    pub(super) fn adopt_board(&mut self, board: &str, id: &str) {
        if !self.boards.values().any(|taken| taken == id) {
            self.boards.insert(board.to_owned(), id.to_owned());
        }
    }

    /// Records the identifier that Home Assistant already uses for an entity. Call `adopt_board`
    /// for its board first.
    pub(super) fn adopt_entity(&mut self, entity: &Entity, key: &str, platform: &str) {
        let full_id = (format!("{}-{key}", self.board(&entity.device.board)), platform.to_owned());
        if !self.taken.contains(&full_id) {
            self.release(entity);
            self.insert(entity, key, platform);
        }
    }

    fn insert(&mut self, entity: &Entity, key: &str, platform: &str) {
        let full_id = format!("{}-{key}", self.board(&entity.device.board));
        self.taken.insert((full_id, platform.to_owned()));
        self.entities.insert(entity.clone(), (key.to_owned(), platform.to_owned()));
    }

    /// Frees the identifiers of a removed device for reuse.
    pub(super) fn remove_device(&mut self, device: &DeviceName) {
        for is_slider in [false, true] {
            self.release(&Entity { device: device.clone(), is_slider });
        }
    }

    fn release(&mut self, entity: &Entity) {
        if let Some((key, platform)) = self.entities.remove(entity) {
            self.taken.remove(&(format!("{}-{key}", self.board(&entity.device.board)), platform));
        }
    }

    /// Frees the identifier of a board that has no entities left.
    pub(super) fn remove_board(&mut self, board: &str) {
        self.boards.remove(board);
    }

    /// Returns the board's identifier, or an empty string if it has none.
    pub(super) fn board(&self, board: &str) -> String {
        self.boards.get(board).cloned().unwrap_or_default()
    }

    /// Returns the entity's key, which is unique within its board, or an empty string if it has
    /// none.
    pub(super) fn entity(&self, entity: &Entity) -> String {
        self.entities.get(entity).map_or(String::new(), |(key, _)| key.clone())
    }
}

/// Replaces the characters that Home Assistant does not accept in identifiers.
fn sanitize(name: &str) -> String {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
    name.chars().map(|char| if is_allowed(char) { char } else { '_' }).collect()
}

/// Returns `preferred`, or `preferred` with a hash of `name` if it is taken.
fn unused_id(preferred: &str, name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut id = preferred.to_owned();
    let mut hashed = String::new();
    while is_taken(&id) {
        // The loop repeats only if two hashes collide.
        hashed += name;
        id = format!("{preferred}-{:08x}", crc32fast::hash(hashed.as_bytes()));
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(name: &str) -> Entity {
        let (name, is_slider) =
            name.strip_suffix(" slider").map_or((name, false), |name| (name, true));
        Entity { device: DeviceName::parse(name).expect("a name"), is_slider }
    }

    fn assign(ids: &mut Identifiers, names: &[&str]) -> Vec<String> {
        let entities: Vec<Entity> = names.iter().map(|name| entity(name)).collect();
        ids.assign(&entities.iter().map(|entity| (entity.clone(), "switch")).collect::<Vec<_>>());
        let full_id =
            |entity: &Entity| format!("{}-{}", ids.board(&entity.device.board), ids.entity(entity));
        entities.iter().map(full_id).collect()
    }

    #[test]
    fn names_that_want_the_same_identifier_get_different_ones() {
        for names in [
            ["b/Лампа", "b/Насос"],
            ["b/a b", "b/a_b"],
            ["b/lamp slider", "b/lamp-level"],
            ["a/b-c", "a-b/c"],
            ["Küche/lamp", "K_che/lamp"],
        ] {
            let ids = assign(&mut Identifiers::default(), &names);
            assert_ne!(ids[0], ids[1], "{names:?}");
        }
        assert_eq!(assign(&mut Identifiers::default(), &["b/a b", "b/a_b"])[1], "b-a_b");
        assert_eq!(
            assign(&mut Identifiers::default(), &["b/a b", "b/lamp slider"]),
            ["b-a_b", "b-lamp-level"]
        );
    }

    #[test]
    fn an_identifier_stays_with_its_name() {
        let mut ids = Identifiers::default();
        assert_eq!(assign(&mut ids, &["b/a b"]), ["b-a_b"]);
        let both = assign(&mut ids, &["b/a_b", "b/a b"]);
        assert_eq!(both[1], "b-a_b");
        // Another server reads the identifier from the config, and derives the same suffix.
        let mut other = Identifiers::default();
        other.adopt_board("b", "b");
        other.adopt_entity(&entity("b/a b"), "a_b", "switch");
        assert_eq!(assign(&mut other, &["b/a_b", "b/a b"]), both);
        other.remove_device(&DeviceName::new("b", "a b"));
        assert_eq!(assign(&mut other, &["b/a.b"]), ["b-a_b"]);
    }

    /// Version 0.1 could use one identifier on two platforms, and Home Assistant shows both
    /// entities.
    #[test]
    fn one_identifier_of_two_platforms_stays() {
        let mut ids = Identifiers::default();
        for (board, name, platform) in
            [("a", "a/b-c", "switch"), ("a-b", "a-b/c", "sensor"), ("a-b", "a-b/d", "x")]
        {
            ids.adopt_board(board, board);
            let entity = entity(name);
            ids.adopt_entity(&entity, entity.device.name.as_str(), platform);
        }
        assert_eq!(assign(&mut ids, &["a/b-c", "a-b/c"]), ["a-b-c", "a-b-c"]);
    }
}
