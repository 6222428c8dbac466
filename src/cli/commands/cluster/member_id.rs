//! Finds members by name or by id.

use solder_base::input;
use solder_client::rpc::{Member, MemberListRequest};

use super::targets::called;
use crate::{Failure, Session, go};

/// A shorter number is more likely a name that happens to be hexadecimal.
const ID_DIGITS_MIN: usize = 9;

/// The id of the member that `text` names.
pub(crate) async fn find(text: &str, session: &Session) -> Result<u64, Failure> {
    let list = session.client.impatient().member_list(&MemberListRequest { linearizable: true }).await;
    match (list, id_in(text)) {
        (Ok(list), _) => choose(text, &list.members).map_err(Failure::bad_arguments),
        // The command itself will report the problem.
        (Err(_), Some(id)) if text.len() >= ID_DIGITS_MIN => Ok(id),
        (Err(error), _) => Err(error.into()),
    }
}

/// Requires exactly one member argument. `missing` is etcdctl's message for a missing argument.
pub(crate) fn only<'a>(members: &'a [String], missing: &str) -> Result<&'a str, Failure> {
    match members {
        [member] => Ok(member),
        [] => Err(Failure::bad_arguments(format!("{missing}: give the name or the id of a member"))),
        several => {
            Err(Failure::bad_arguments(format!("give one member, by name or id, not {}", several.len())))
        }
    }
}

fn id_in(text: &str) -> Option<u64> {
    go::parse_uint(input::hexadecimal(text), 16).ok()
}

/// Finds the one member that `text` names. An exact name wins over a name that differs only in case.
fn choose(text: &str, members: &[Member]) -> Result<u64, String> {
    // A member that has never served has no name.
    let all = |is_it: &dyn Fn(&str) -> bool| {
        let named = members.iter().filter(|member| !member.name.is_empty());
        named.filter(|member| is_it(&member.name)).collect::<Vec<_>>()
    };
    let mut named = all(&|name| name == text);
    if named.is_empty() {
        named = all(&|name| name.to_lowercase() == text.to_lowercase());
    }
    let id = id_in(text);
    let with_id = members.iter().find(|member| Some(member.id) == id);
    match (&named[..], with_id) {
        ([member], None) => Ok(member.id),
        ([member], Some(other)) if other.id == member.id => Ok(member.id),
        ([], Some(member)) => Ok(member.id),
        ([], None) => match id.filter(|_| text.len() >= ID_DIGITS_MIN) {
            // It may be the ID of a removed member. Let the server decide.
            Some(id) => Ok(id),
            None => Err(format!("no member is called {text:?}: there are {}", listed(members.iter()))),
        },
        (named, None) => {
            let named = listed(named.iter().copied());
            Err(format!("several members are called {text:?}: give the id of one of {named}"))
        }
        (named, Some(other)) => Err(format!(
            "{text:?} is the id of {}, and the name of {}: write 0x{text} for the former, or the id of the latter",
            called(other),
            listed(named.iter().copied())
        )),
    }
}

fn listed<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    let place = |member: &Member| format!("{} at {}", called(member), member.peer_urls.join(","));
    members.map(place).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_ids() {
        let member = |id, name: &str| Member {
            id,
            name: name.into(),
            peer_urls: vec![format!("http://{id}:1")],
            ..Member::default()
        };
        let members = [
            member(0x8e9e_05c5_2164_694d, "shed"),
            member(0xb, "hall"),
            member(0xc, "b"),
            member(0xd, "attic"),
            member(0xe, "attic"),
            member(0xf, ""),
        ];
        let found = |text| choose(text, &members);
        for (text, id) in [
            ("shed", 0x8e9e_05c5_2164_694d),
            ("Shed", 0x8e9e_05c5_2164_694d),
            ("8e9e05c52164694d", 0x8e9e_05c5_2164_694d),
            ("hall", 0xb),
            ("0xb", 0xb),
            ("c", 0xc),
            ("f", 0xf),
            ("1234567890abcdef", 0x1234_5678_90ab_cdef),
        ] {
            assert_eq!(found(text), Ok(id), "{text}");
        }
        for (text, expected) in [
            (
                "b",
                "\"b\" is the id of hall (b), and the name of b (c) at http://12:1: write 0xb for the former",
            ),
            (
                "attic",
                "several members are called \"attic\": give the id of one of attic (d) at http://13:1; attic (e)",
            ),
            ("shedd", "no member is called \"shedd\": there are shed (8e9e05c52164694d) at http://"),
            ("beef", "no member is called \"beef\": there are shed (8e9e05c52164694d)"),
            ("", "no member is called \"\": there are"),
        ] {
            let error = found(text).expect_err(text);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
