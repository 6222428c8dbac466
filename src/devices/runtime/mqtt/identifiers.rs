//! Assigns the identifiers of boards and entities in Home Assistant.
//!
//! Home Assistant stores an entity's settings under its identifier. So an assigned identifier must
//! never change, whichever devices are added later.
//!
//! Identifiers allow fewer characters than names, so names can collide: `a b` and `a_b` both map to
//! `a_b`. The name that already has the identifier keeps it, according to the retained configs at
//! the broker. The other name gets a suffix that depends only on its full name.
//!
//! An entity's *key* is unique within its board, and its full identifier is `BOARD_ID-KEY`.
//! `discovery` defines entities and their platforms.

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::DeviceName;

use super::topics::Topics;

/// A Home Assistant entity: one control or reading of a device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entity {
    pub(super) device: DeviceName,
    pub(super) role: EntityRole,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EntityRole {
    /// The device itself.
    Main,
    /// Sets the level of a dimmable output.
    Slider,
    /// Returns an output to its rules.
    AutoButton,
}

/// An entity's key and platform.
#[derive(Clone, Debug)]
struct Assignment {
    key: String,
    platform: String,
}

/// A full identifier with its platform. Home Assistant distinguishes entities by both, so the
/// retained configs may have one identifier twice.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PlatformId {
    full_id: String,
    platform: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Identifiers {
    /// This cluster's topics. All of its identifiers start with the topic prefix.
    pub(super) topics: Topics,
    /// The identifier of each board, by the board's name.
    boards: BTreeMap<String, String>,
    entities: BTreeMap<Entity, Assignment>,
    /// The identifiers that `entities` use.
    taken: BTreeSet<PlatformId>,
}

impl Identifiers {
    pub(super) fn new(topics: Topics) -> Identifiers {
        Identifiers { topics, ..Identifiers::default() }
    }

    /// Assigns identifiers to the boards and entities that have none. Each entity is given with its
    /// platform.
    pub(super) fn assign(&mut self, entities: &[(Entity, &str)]) {
        self.assign_boards(entities);
        self.assign_entities(entities);
    }

    fn assign_boards(&mut self, entities: &[(Entity, &str)]) {
        let mut boards: Vec<&str> =
            entities.iter().map(|(entity, _)| &*entity.device.board).collect();
        // Names that are already valid identifiers have priority.
        boards.sort_by_key(|board| (needs_sanitizing(board), *board));

        for board in boards {
            if !self.boards.contains_key(board) {
                let id = unused_id(&sanitize(board), board, |id| self.is_board_id_taken(id));
                self.boards.insert(board.to_owned(), id);
            }
        }
    }

    fn assign_entities(&mut self, entities: &[(Entity, &str)]) {
        let mut new: Vec<_> =
            entities.iter().filter(|(entity, _)| !self.entities.contains_key(entity)).collect();
        // Earlier entities win a collision: main entities first, and then names that need no
        // sanitizing.
        new.sort_by_key(|(entity, _)| (entity.role, needs_sanitizing(&entity.device.name), entity));

        for (entity, platform) in new {
            let suffix = match entity.role {
                EntityRole::Main => "",
                EntityRole::Slider => "-level",
                EntityRole::AutoButton => "-auto",
            };
            let preferred = format!("{}{suffix}", sanitize(&entity.device.name));
            let full_name = format!("{}{suffix}", entity.device);

            let key = unused_id(&preferred, &full_name, |key| self.is_key_taken(entity, key));
            self.insert(entity, &key, platform);
        }
    }

    fn is_board_id_taken(&self, id: &str) -> bool {
        self.boards.values().any(|taken| taken == id)
    }

    /// Returns true if this key would give the entity an identifier that is in use on any platform.
    fn is_key_taken(&self, entity: &Entity, key: &str) -> bool {
        // The empty platform sorts before all others.
        let start = self.platform_id(entity, key, "");
        let next = self.taken.range(&start..).next();
        next.is_some_and(|taken| taken.full_id == start.full_id)
    }

    fn platform_id(&self, entity: &Entity, key: &str, platform: &str) -> PlatformId {
        let board_id = self.board(&entity.device.board);
        PlatformId { full_id: format!("{board_id}-{key}"), platform: platform.to_owned() }
    }

    /// Records the identifier that Home Assistant already uses for a board.
    /// Does nothing if a board already has this identifier.
    pub(super) fn adopt_board(&mut self, board: &str, id: &str) {
        if !self.is_board_id_taken(id) {
            self.boards.insert(board.to_owned(), id.to_owned());
        }
    }

    /// Records the identifier that Home Assistant already uses for an entity. Call `adopt_board`
    /// for its board first.
    pub(super) fn adopt_entity(&mut self, entity: &Entity, key: &str, platform: &str) {
        let id = self.platform_id(entity, key, platform);
        if !self.taken.contains(&id) {
            self.release(entity);
            self.insert(entity, key, platform);
        }
    }

    fn insert(&mut self, entity: &Entity, key: &str, platform: &str) {
        let id = self.platform_id(entity, key, platform);
        self.taken.insert(id);

        let assignment = Assignment { key: key.to_owned(), platform: platform.to_owned() };
        self.entities.insert(entity.clone(), assignment);
    }

    /// Frees the identifiers of a removed device for reuse.
    pub(super) fn remove_device(&mut self, device: &DeviceName) {
        for role in [EntityRole::Main, EntityRole::Slider, EntityRole::AutoButton] {
            self.release(&Entity { device: device.clone(), role });
        }
    }

    fn release(&mut self, entity: &Entity) {
        if let Some(Assignment { key, platform }) = self.entities.remove(entity) {
            let id = self.platform_id(entity, &key, &platform);
            self.taken.remove(&id);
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
        self.entities.get(entity).map(|assignment| assignment.key.clone()).unwrap_or_default()
    }
}

/// Replaces the characters that Home Assistant does not accept in identifiers.
fn sanitize(name: &str) -> String {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
    name.chars().map(|char| if is_allowed(char) { char } else { '_' }).collect()
}

fn needs_sanitizing(name: &str) -> bool {
    sanitize(name) != name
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

    /// Parses `BOARD/DEVICE` or `BOARD/DEVICE slider`.
    fn entity(text: &str) -> Entity {
        let role = if text.ends_with(" slider") { EntityRole::Slider } else { EntityRole::Main };
        let name = text.trim_end_matches(" slider");
        Entity { device: DeviceName::parse(name).expect("a name"), role }
    }

    /// Assigns identifiers to these entities, and returns their full identifiers.
    fn assign(ids: &mut Identifiers, names: &[&str]) -> Vec<String> {
        let entities: Vec<Entity> = names.iter().map(|name| entity(name)).collect();
        let switches: Vec<_> = entities.iter().map(|entity| (entity.clone(), "switch")).collect();
        ids.assign(&switches);

        let full_id =
            |entity: &Entity| format!("{}-{}", ids.board(&entity.device.board), ids.entity(entity));
        entities.iter().map(full_id).collect()
    }

    #[test]
    fn colliding_names_get_different_identifiers() {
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

    /// Home Assistant shows both entities.
    #[test]
    fn keeps_an_identifier_that_two_platforms_share() {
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
