//! Tests the checks that the store makes when it applies an entry: limits on leases, alarms and
//! users, stale authorization, and entries that it cannot decode.
//!
//! `StoreFixture` applies each command directly as the next log entry, without Raft, and flushes
//! only when the test tells it to. `apply` returns the outcome, and `apply_ok` asserts that the
//! command was not rejected. The store keeps applied changes in memory until a *flush* writes them
//! to its database. An *alarm* (NOSPACE or CORRUPT) belongs to a member ID. `touched` is the alarm
//! that a command raised or cleared.

use solder_base::types::{
    AlarmKind, AuthChange, AuthError, Command, Error, LeaseId, NodeId, Outcome, Payload,
    ProposalId, ROOT, Revision, limits,
};
use test_support::golden;

use super::commands::{add_user, clear_alarm, grant_lease, put, raise_alarm, revoke_lease};
use super::fixture::{ALL_SYNCED, StoreFixture};

#[test]
#[ignore = "slow"]
fn limits_the_number_of_leases() {
    let mut fixture = StoreFixture::new();
    for id in 1..=limits::LEASES_MAX as i64 {
        let outcome = fixture.apply(&grant_lease(LeaseId(id), 60));
        assert!(matches!(outcome, Outcome::LeaseGranted { .. }));
    }

    let one_more = grant_lease(LeaseId(-1), 60);
    assert_eq!(fixture.apply(&one_more), Outcome::Rejected(Error::TooManyLeases));
    fixture.flush();
    assert_eq!(fixture.store.leases().unwrap().len(), limits::LEASES_MAX);

    fixture.apply_ok(&revoke_lease(LeaseId(1)));
    assert!(matches!(fixture.apply(&one_more), Outcome::LeaseGranted { .. }));
}

#[test]
fn limits_the_number_of_alarms_for_non_members() {
    // The only member has ID 1.
    let mut fixture = StoreFixture::new();
    for id in 2..2 + limits::ALARMS_MAX as u64 {
        let outcome = fixture.apply(&raise_alarm(NodeId(id), AlarmKind::NoSpace));
        assert!(matches!(outcome, Outcome::Alarm { touched: Some(_), .. }));
    }

    let one_more = raise_alarm(NodeId(1 << 40), AlarmKind::NoSpace);
    assert_eq!(fixture.apply(&one_more), Outcome::Rejected(Error::TooManyAlarms));

    // An alarm that is already active is accepted, and so is any alarm for a member.
    fixture.apply_ok(&raise_alarm(NodeId(2), AlarmKind::NoSpace));
    fixture.apply_ok(&raise_alarm(NodeId(1), AlarmKind::Corrupt));
    assert_eq!(fixture.apply(&one_more), Outcome::Rejected(Error::TooManyAlarms));

    // The member's alarm counts too, so two alarms must be cleared to get below the limit.
    fixture.apply_ok(&clear_alarm(NodeId(2), AlarmKind::NoSpace));
    fixture.apply_ok(&clear_alarm(NodeId(3), AlarmKind::NoSpace));
    assert!(matches!(fixture.apply(&one_more), Outcome::Alarm { touched: Some(_), .. }));
}

#[test]
fn limits_the_size_of_users_and_roles() {
    let mut fixture = StoreFixture::new();

    let huge_name = "x".repeat(limits::USERS_BYTES_MAX);
    assert_eq!(fixture.apply(&add_user(&huge_name)), rejected(AuthError::TooManyUsers));

    assert!(matches!(fixture.apply(&add_user("x")), Outcome::ClusterChanged { .. }));
}

/// A server checks permissions before it proposes a write. The entry records the *auth revision* of
/// that check, which counts the changes to users and roles.
#[test]
fn rejects_a_write_if_users_changed_since_it_was_authorized() {
    /// The auth revision in the entry of a client that has not logged in.
    const NO_USER: u64 = 0;

    let mut fixture = StoreFixture::new();
    assert!(matches!(put_at_auth_revision(&mut fixture, NO_USER), Outcome::Put(_)));
    assert_eq!(fixture.store.revision(), Revision(2));

    // Enable authentication. That leads to auth revision 3, and creates no store revision.
    let grant_root = AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() };
    for command in [add_user(ROOT), Command::Auth(grant_root), Command::Auth(AuthChange::Enable)] {
        assert!(matches!(fixture.apply(&command), Outcome::ClusterChanged { .. }), "{command:?}");
    }
    assert_eq!(fixture.store.revision(), Revision(2));

    // A write now needs a user, whose permissions were checked at the current auth revision.
    assert_eq!(put_at_auth_revision(&mut fixture, NO_USER), rejected(AuthError::UserNameEmpty));
    assert_eq!(put_at_auth_revision(&mut fixture, 2), rejected(AuthError::OldRevision));
    assert!(matches!(put_at_auth_revision(&mut fixture, 3), Outcome::Put(_)));

    // The checks also work after the users have been flushed to the database. Adding Alice raises
    // the auth revision to 4, which makes revision 3 stale.
    fixture.flush();
    assert_eq!(fixture.apply(&add_user(ROOT)), rejected(AuthError::UserExists));
    fixture.apply_ok(&add_user("alice"));
    assert_eq!(put_at_auth_revision(&mut fixture, 3), rejected(AuthError::OldRevision));

    fixture.apply_ok(&Command::Auth(AuthChange::Disable));
    assert!(matches!(put_at_auth_revision(&mut fixture, NO_USER), Outcome::Put(_)));
}

#[test]
fn stops_at_an_entry_with_an_unknown_encoding() {
    let mut fixture = StoreFixture::new();
    // The first byte of a command is the version of its encoding, and there is no version 9.
    let payload = Payload::Command { id: ProposalId::default(), data: b"\x09".into() };

    let error = fixture.try_apply_payload(payload).unwrap_err();

    golden::assert_message("error", &error.to_string());
    assert!(fixture.store.start_flush(ALL_SYNCED).is_none(), "a failed entry must not be flushed");
}

/// Applies a put whose permissions were checked at this auth revision.
fn put_at_auth_revision(fixture: &mut StoreFixture, auth_revision: u64) -> Outcome {
    let data = put("a", "").encode_authorized(auth_revision);
    fixture.apply_payload(Payload::Command { id: ProposalId::default(), data })
}

fn rejected(error: AuthError) -> Outcome {
    Outcome::Rejected(error.into())
}
