use serde_json::json;

use super::entry::Sections;
use super::record::{RecordState, encode};
use super::*;
use crate::{Definition, Service};

fn service(name: &str, json: &serde_json::Value) -> Service {
    Service::requested(Definition::from_json(name, json).unwrap()).unwrap()
}

fn entry(name: &str, port: u16) -> SavedEntry {
    SavedEntry::new(&service(name, &json!({ "port": port })))
}

/// Returns a file with a record for each name, port and state.
fn file(records: &[(&str, u16, RecordState)]) -> Vec<u8> {
    let mut text = "format = 1\n\n".to_owned();
    text.extend(records.iter().map(|&(name, port, state)| encode(&entry(name, port), state)));
    text.into_bytes()
}

/// Parses the whole file as TOML, without regard to its records.
fn read_as_toml(data_dir: &Path) -> SavedEntries {
    let mut document: toml::Table =
        toml::from_slice(&fs::read(data_dir.join(FILE)).unwrap()).unwrap();
    assert_eq!(document.remove("format"), Some(1.into()));

    let mut entries = SavedEntries::new();
    for (section, tables) in document.try_into::<Sections>().unwrap() {
        for (id, table) in tables {
            entries.entry(id.clone()).or_default().merge_table(&section, &id, table);
        }
    }
    entries
}

#[test]
fn definitions_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let mut entries = SavedEntries::new();
    let mut services = Vec::new();

    for (name, json) in [
        ("empty", json!({})),
        ("Web", json!({"port": 80, "check": "/health", "tags": ["V2"]})),
        ("ldap", json!({"meta": {"base": "dc=home,dc=lan", "x": "1"}})),
        ("web", json!({"id": "a \"b\".c", "interval": "1500ms"})),
        ("node_exporter", json!({})),
        ("tagged", json!({"tags": ["a,b", "line\nbreak"]})),
        ("long", json!({"meta": {"text": "x".repeat(300)}})),
        ("pihole", json!({"check": "dns"})),
        ("nas", json!({"address": "nas.lan"})),
    ] {
        let service = service(name, &json);
        entries.insert(service.id.id.clone(), SavedEntry::new(&service));
        services.push(service);
    }
    write(dir.path(), &entries, None).unwrap();

    let entries = read(dir.path()).unwrap().entries;
    assert_eq!(read_as_toml(dir.path()), entries);
    for service in services {
        assert_eq!(entries[&service.id.id].parse(&service.id.id).unwrap(), service);
    }
}

#[test]
fn reads_the_table_services() {
    let text = r#"
        format = 1
        [services.web]
        port = "80"
        check = "/health"
        tags = "v2,blue"
        meta = 'base="dc=home,dc=lan",x=1'
    "#;
    let meta = json!({"base": "dc=home,dc=lan", "x": "1"});
    let expected = json!({"port": 80, "check": "/health", "tags": ["v2", "blue"], "meta": meta});

    let entries = reader::read(text.as_bytes()).unwrap().entries;
    assert_eq!(entries["web"].parse("web").unwrap(), service("web", &expected));
}

#[test]
fn changes_rarely_rewrite_the_file_and_plain_toml_shows_each_change() {
    let dir = tempfile::tempdir().unwrap();
    let names: Vec<String> = (0..100).map(|number| format!("web{number}")).collect();
    let mut entries: SavedEntries =
        names.iter().map(|name| (name.clone(), entry(name, 1))).collect();
    let mut layout = write(dir.path(), &entries, None).unwrap();
    let mut rewrites = 0;

    for (port, name) in (2..150).zip(names[..7].iter().cycle()) {
        match port % 5 {
            0 => entries.remove(name),
            _ => entries.insert(name.clone(), entry(name, port)),
        };
        let inode = layout.stamp.inode;
        layout.changed.insert(name.clone());
        layout = write(dir.path(), &entries, Some(layout)).unwrap();
        rewrites += usize::from(layout.stamp.inode != inode);

        let contents = read(dir.path()).unwrap();
        assert!(!contents.is_interrupted && contents.damaged_line.is_none());
        assert_eq!(contents.entries, entries);
        assert_eq!(read_as_toml(dir.path()), entries);
    }
    assert_eq!(rewrites, 1);
}

#[test]
fn a_power_cut_during_a_replacement_leaves_the_old_or_the_new_entry() {
    use RecordState::{Hidden, Visible};
    let before = file(&[("web", 1, Visible)]);
    let appended = file(&[("web", 1, Visible), ("web", 2, Hidden)]);
    let after = file(&[("web", 1, Hidden), ("web", 2, Visible)]);
    let read_web = |parts: [&[u8]; 2]| {
        let contents = reader::read(&parts.concat()[..]).unwrap();
        assert_eq!(contents.damaged_line, None);
        contents.entries["web"].clone()
    };

    for cut in before.len()..appended.len() - 1 {
        assert_eq!(read_web([&appended[..cut], &[]]), entry("web", 1));
        assert_eq!(read_web([&appended[..cut], &[0; 50]]), entry("web", 1));
    }
    for cut in 0..after.len() {
        assert_eq!(read_web([&after[..cut], &appended[cut..]]), entry("web", 2));
        assert_eq!(read_web([&appended[..cut], &after[cut..]]), entry("web", 2));
    }
    assert!(reader::read(&appended[..]).unwrap().is_interrupted);
}

#[test]
fn a_flipped_bit_loses_at_most_one_entry_and_never_silently() {
    use RecordState::{Hidden, Removed, Visible};
    let intact = file(&[
        ("a", 1, Visible),
        ("b", 1, Hidden),
        ("gone", 1, Hidden),
        ("b", 2, Visible),
        ("gone", 2, Removed),
        ("c", 1, Visible),
    ]);
    let expected = reader::read(&intact[..]).unwrap().entries;

    for bit in 0..intact.len() * 8 {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);

        let FileContents { entries, damaged_line, .. } = reader::read(&bytes[..]).unwrap();
        assert!(entries.iter().all(|(id, entry)| expected.get(id) == Some(entry)), "bit {bit}");
        assert!(entries.len() == 3 || (entries.len() == 2 && damaged_line.is_some()), "bit {bit}");
    }
}

#[test]
fn strings_in_plain_toml_are_not_mistaken_for_tables_or_records() {
    let record = encode(&entry("other", 1), RecordState::Visible);
    let tags = json!(["'''", "\"\"\"", "#\\", "a\n[services.x]\n\"", "\x7f\n'", record]);
    let mut text = "format = 1\n".to_owned();
    let mut expected = SavedEntries::new();

    for name in ["a", "b"] {
        let service =
            service(name, &json!({"tags": tags, "meta": {"k": "v"}, "check": "heartbeat"}));
        let tables = BTreeMap::from([(name, service.definition())]);
        text += &toml::to_string(&BTreeMap::from([("instances", tables)])).unwrap();
        expected.insert(name.to_owned(), SavedEntry::new(&service));
    }

    let contents = reader::read(text.as_bytes()).unwrap();
    assert_eq!((contents.entries, contents.damaged_line), (expected, None));
}
