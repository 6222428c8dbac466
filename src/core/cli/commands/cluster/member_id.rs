//! Finds members by name or by id.

use solder_base::input;
use solder_client::rpc::{Member, MemberListRequest};

use super::targets::name_and_id;
use crate::{CliError, CliResult, ErrorCode, Session, go};

/// A shorter number is more likely a name that happens to be hexadecimal.
const ID_DIGITS_MIN: usize = 9;

/// Why a text does not identify one member.
#[derive(Debug, PartialEq, thiserror::Error)]
enum LookupError {
    #[error("no member is named {text:?}. The members are {}", describe_all(members))]
    NotFound { text: String, members: Vec<Member> },
    #[error("several members are named {text:?}. Use an ID instead: {}", describe_all(named))]
    SharedName { text: String, named: Vec<Member> },
    #[error(
        "{text:?} is both the ID of {} and the name of {}. Use 0x{text} for the first member, or \
         the ID of the second",
        name_and_id(with_id),
        describe_all(named)
    )]
    NameAndId { text: String, with_id: Box<Member>, named: Vec<Member> },
}

impl LookupError {
    fn into_cli_error(self) -> CliError {
        match self {
            LookupError::NotFound { .. } => CliError::usage(self).with_code(ErrorCode::NotFound),
            _ => CliError::usage(self),
        }
    }
}

/// The id of the member that `text` names.
pub(crate) async fn resolve(text: &str, session: &Session) -> CliResult<u64> {
    // Without a leader, this client fails immediately instead of waiting.
    let list = session
        .client
        .failing_without_leader()
        .member_list(&MemberListRequest { linearizable: true })
        .await;
    match (list, parse_id(text)) {
        (Ok(list), _) => match_member(text, &list.members).map_err(LookupError::into_cli_error),
        // The command itself will report the problem.
        (Err(_), Some(id)) if text.len() >= ID_DIGITS_MIN => Ok(id),
        (Err(error), _) => Err(error.into()),
    }
}

/// Requires exactly one member argument. `missing` is etcdctl's message for a missing argument.
pub(crate) fn single<'a>(members: &'a [String], missing: &str) -> CliResult<&'a str> {
    match members {
        [member] => Ok(member),
        [] => Err(CliError::usage(format!("{missing}. Pass a member's name or ID"))),
        several => Err(CliError::usage(format!(
            "expected one member name or ID, but got {}",
            several.len()
        ))),
    }
}

fn parse_id(text: &str) -> Option<u64> {
    go::parse_uint(input::strip_hex_prefix(text), 16).ok()
}

/// Finds the one member that `text` names. An exact name wins over a name that differs only in
/// case. `text` is tried both as a name and as a hexadecimal ID. It is an error if that matches
/// several members.
fn match_member(text: &str, members: &[Member]) -> Result<u64, LookupError> {
    // A member that was added but has never started has no name.
    let filter_by = |is_match: &dyn Fn(&str) -> bool| {
        let named = members.iter().filter(|member| !member.name.is_empty());
        named.filter(|member| is_match(&member.name)).cloned().collect::<Vec<_>>()
    };
    let mut named = filter_by(&|name| name == text);
    if named.is_empty() {
        named = filter_by(&|name| name.to_lowercase() == text.to_lowercase());
    }

    let id = parse_id(text);
    let with_id = members.iter().find(|member| Some(member.id) == id);
    let text = text.to_owned();

    match (&named[..], with_id) {
        ([member], None) => Ok(member.id),
        ([member], Some(other)) if other.id == member.id => Ok(member.id),
        ([], Some(member)) => Ok(member.id),
        ([], None) => match id.filter(|_| text.len() >= ID_DIGITS_MIN) {
            // It may be the ID of a removed member. Let the server decide.
            Some(id) => Ok(id),
            None => Err(LookupError::NotFound { text, members: members.to_vec() }),
        },
        (_, None) => Err(LookupError::SharedName { text, named }),
        (_, Some(other)) => {
            Err(LookupError::NameAndId { text, with_id: Box::new(other.clone()), named })
        }
    }
}

fn describe_all(members: &[Member]) -> String {
    let describe =
        |member: &Member| format!("{} at {}", name_and_id(member), member.peer_urls.join(","));
    members.iter().map(describe).collect::<Vec<_>>().join("; ")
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
        let found = |text| match_member(text, &members);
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
                "\"b\" is both the ID of hall (b) and the name of b (c) at http://12:1. Use 0xb \
                 for the first",
            ),
            (
                "attic",
                "several members are named \"attic\". Use an ID instead: attic (d) at \
                 http://13:1; attic (e)",
            ),
            (
                "shedd",
                "no member is named \"shedd\". The members are shed (8e9e05c52164694d) at http://",
            ),
            ("beef", "no member is named \"beef\". The members are shed (8e9e05c52164694d)"),
            ("", "no member is named \"\". The members are"),
        ] {
            let error = found(text).expect_err(text).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
