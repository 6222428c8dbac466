use std::collections::BTreeSet;

use solder_base::types::{KeyRev, LeaseId, NodeId, Revision};
use solder_mvcc::store::RevRecord;

use super::sources::Sources;
use super::state::{CatalogState, REMOVED_MAX};
use super::{Board, Query};
use crate::drain::{DrainError, DrainTarget};

const ADDRESS: &str = "10.0.0.7:80";
const DELETED: &str = "";

fn record(revision: u32, key: &str, value: &str) -> RevRecord {
    RevRecord {
        rev: KeyRev::new(revision.into(), 0),
        key: key.into(),
        value: value.into(),
        create: Revision(2),
        version: 1,
        lease: LeaseId::NONE,
        tombstone: value == DELETED,
    }
}

fn write(state: &mut CatalogState, revision: u32, key: &str, value: &str) {
    state.apply(&record(revision, key, value));
    state.commit(revision.into());
}

fn one_member(name: &str) -> Vec<Board> {
    let name = name.to_owned();
    vec![Board {
        id: NodeId(1),
        name,
        addresses: Vec::new(),
        client_urls: Vec::new(),
        drained: None,
    }]
}

/// At revision 10, the board `hall` has two instances of `web`, and a client has written `files`.
fn example() -> CatalogState {
    let keys = [
        "services/web/hall",
        "/_solder/services/web/1",
        "services/web/hall/blue",
        "/_solder/instances/web/1/blue",
        "services/files/nas",
    ];
    let mut sources = Sources::new(one_member("hall"), usize::MAX);
    for key in keys {
        sources.apply(&record(2, key, ADDRESS));
    }
    CatalogState::new(sources, 10, 10)
}

fn web() -> Query {
    Query { service: Some("Web".to_owned()), ..Query::default() }
}

fn listed(state: &CatalogState, query: &Query) -> Vec<String> {
    state.list(query).entries.iter().map(|entry| entry.label()).collect()
}

fn usable(state: &CatalogState) -> Vec<String> {
    listed(state, &Query { usable_only: true, ..web() })
}

#[test]
fn an_index_is_the_revision_of_the_last_change_to_that_service() {
    let mut state = example();
    write(&mut state, 15, "services/files/nas", DELETED);
    write(&mut state, 16, "services/web/note", "for people");
    write(&mut state, 17, "services/readme", ADDRESS);

    assert_eq!(listed(&state, &Query::default()), ["hall", "hall/blue"]);
    assert_eq!(state.index(Some("files")), 15);
    assert_eq!(state.index(Some("web")), 10);
    assert_eq!(state.index(Some("unknown")), 10);
    assert_eq!(state.index(None), 15);
}

#[test]
fn forgetting_removed_services_lowers_no_index() {
    let mut state = example();
    write(&mut state, 15, "services/files/nas", DELETED);

    for revision in (20..).step_by(2).take(REMOVED_MAX) {
        let key = format!("services/job{revision}/nas");
        write(&mut state, revision, &key, ADDRESS);
        write(&mut state, revision + 1, &key, DELETED);
    }

    assert!(state.index(Some("files")) > 15);
    assert_eq!(state.index(Some("web")), 10);
}

#[test]
fn half_of_a_removal_is_never_visible() {
    let mut state = example();

    state.apply(&record(11, "services/web/hall", DELETED));
    state.set_members(one_member("attic"));
    state.set_members(one_member("hall"));
    assert_eq!(usable(&state), ["hall", "hall/blue"]);

    write(&mut state, 11, "/_solder/services/web/1", DELETED);
    assert_eq!(listed(&state, &web()), ["hall/blue"]);
}

#[test]
fn offline_instances_follow_their_board_until_it_is_removed() {
    let mut state = example();
    write(&mut state, 11, "services/web/hall", DELETED);
    write(&mut state, 12, "services/web/hall/blue", DELETED);
    assert_eq!(listed(&state, &web()), ["hall", "hall/blue"]);
    assert!(usable(&state).is_empty());

    state.set_members(one_member("attic"));
    assert_eq!(listed(&state, &web()), ["attic", "attic/blue"]);
    assert_eq!(state.index(Some("web")), 13);

    state.set_members(Vec::new());
    assert!(listed(&state, &web()).is_empty());
    assert_eq!(state.index(Some("web")), 14);
}

#[test]
fn board_and_instance_drains_are_independent() {
    let mut state = example();

    write(&mut state, 11, "/_solder/drains/1/blue", "testing");
    write(&mut state, 12, "/_solder/drains/1", "new card");
    write(&mut state, 13, "services/web/hall/later", ADDRESS);
    assert!(usable(&state).is_empty());

    write(&mut state, 14, "/_solder/drains/1", DELETED);
    assert_eq!(usable(&state), ["hall", "hall/later"]);
    assert_eq!(state.index(Some("files")), 10);
}

#[test]
fn only_members_and_their_registered_instances_can_be_drained() {
    let state = example();
    let target = |board, id| state.sources().drain_target(board, id);

    assert_eq!(target("hall", Some("WEB")).ok(), Some(DrainTarget::instance(NodeId(1), "web")));
    assert!(matches!(target("hall", Some("BLUE")), Err(DrainError::UnknownInstance { .. })));
    assert!(matches!(target("nas", Some("files")), Err(DrainError::NotRegistered { .. })));
    assert!(matches!(target("nas", None), Err(DrainError::UnknownBoard { .. })));
}

#[test]
fn an_unreachable_instance_is_probed_again_and_can_return() {
    let mut state = example();
    let endpoints = state.endpoints(&web());

    state.set_unreachable(endpoints.clone());
    assert!(usable(&state).is_empty());
    assert_eq!(state.endpoints(&Query { usable_only: true, ..web() }), endpoints);

    state.set_unreachable(BTreeSet::new());
    assert_eq!(usable(&state), ["hall", "hall/blue"]);
    assert_eq!(state.index(Some("web")), 12);
}

#[test]
fn an_exact_name_wins_over_a_dns_label() {
    let mut state = example();
    assert_eq!(state.service_for_label("node-exporter"), None);

    write(&mut state, 11, "services/node_exporter/nas", ADDRESS);
    assert_eq!(state.service_for_label("node-exporter").as_deref(), Some("node_exporter"));

    write(&mut state, 12, "services/node-exporter/nas", ADDRESS);
    assert_eq!(state.service_for_label("node-exporter").as_deref(), Some("node-exporter"));
}
