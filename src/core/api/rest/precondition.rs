//! Entity tags and conditional requests for `/kv/` (RFC 9110 section 13).
//!
//! A key's entity tag (`ETag`) is the revision of its last change in quotes, such as `"7"`. A weak
//! tag, `W/"7"`, can validate a cached response, but never satisfies the condition of a write.

use solder_base::types::{Compare, CompareResult, CompareValue, KeyRange, Revision};
use solder_http::Exchange;

use crate::codec::{ApiError, ApiResult};

const WEAK_MARKER: &[u8] = b"W/";

/// The condition of a put or delete.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Precondition {
    Always,
    Exists,
    Absent,
    Revision(Revision),
    /// Any of these revisions. The list is empty if all tags were weak, which never match (RFC 9110
    /// section 13.1.1).
    OneOf(Vec<Revision>),
}

impl Precondition {
    /// Reads the headers `If-Match` and `If-None-Match`.
    pub(super) fn from_request(exchange: &Exchange<'_>) -> ApiResult<Precondition> {
        parse_headers(exchange.header("if-match"), exchange.header("if-none-match"))
    }

    /// Returns the comparisons with which a transaction checks this condition. Panics for `OneOf`,
    /// which comparisons cannot express.
    pub(super) fn compares(&self, range: KeyRange) -> Vec<Compare> {
        let (result, value) = match *self {
            Precondition::Always => return Vec::new(),
            Precondition::OneOf(_) => unreachable!("each revision is compared separately"),
            Precondition::Exists => (CompareResult::Greater, CompareValue::Version(0)),
            Precondition::Absent => (CompareResult::Equal, CompareValue::Version(0)),
            Precondition::Revision(revision) => (CompareResult::Equal, CompareValue::Mod(revision)),
        };
        vec![Compare { range, result, value }]
    }
}

fn parse_headers(if_match: Option<&[u8]>, if_none_match: Option<&[u8]>) -> ApiResult<Precondition> {
    match (if_match, if_none_match) {
        (None, None) => Ok(Precondition::Always),
        (None, Some(b"*")) => Ok(Precondition::Absent),
        (Some(b"*"), None) => Ok(Precondition::Exists),
        (Some(tags), None) => parse_if_match(tags),
        _ => Err(ApiError::bad_etag()),
    }
}

fn parse_if_match(tags: &[u8]) -> ApiResult<Precondition> {
    let mut revisions = Vec::new();
    for tag in split_tags(tags) {
        // A weak tag never matches, but it must still be well-formed.
        let revision = parse_etag(strip_weak_marker(tag)).ok_or_else(ApiError::bad_etag)?;
        if !tag.starts_with(WEAK_MARKER) {
            revisions.push(revision);
        }
    }

    match revisions[..] {
        [revision] => Ok(Precondition::Revision(revision)),
        _ => Ok(Precondition::OneOf(revisions)),
    }
}

pub(super) fn etag(revision: Revision) -> String {
    format!("\"{revision}\"")
}

fn parse_etag(tag: &[u8]) -> Option<Revision> {
    let digits = tag.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    let revision: i64 = str::from_utf8(digits).ok()?.parse().ok()?;
    if revision < 0 {
        return None;
    }
    Some(Revision(revision))
}

/// Returns whether `tag` is in a list such as `"7", W/"8"`.
pub(super) fn matches_etag(tags: &[u8], tag: &str) -> bool {
    split_tags(tags).any(|listed| listed == b"*" || strip_weak_marker(listed) == tag.as_bytes())
}

fn split_tags(tags: &[u8]) -> impl Iterator<Item = &[u8]> {
    tags.split(|&byte| byte == b',').map(<[u8]>::trim_ascii).filter(|tag| !tag.is_empty())
}

fn strip_weak_marker(tag: &[u8]) -> &[u8] {
    tag.trim_prefix(WEAK_MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn if_match(tags: &[u8]) -> ApiResult<Precondition> {
        parse_headers(Some(tags), None)
    }

    #[test]
    fn parses_conditions_on_existence() {
        assert_eq!(parse_headers(None, None), Ok(Precondition::Always));
        assert_eq!(parse_headers(Some(b"*"), None), Ok(Precondition::Exists));
        assert_eq!(parse_headers(None, Some(b"*")), Ok(Precondition::Absent));
    }

    #[test]
    fn parses_a_tag_as_a_revision() {
        assert_eq!(if_match(b"\"7\""), Ok(Precondition::Revision(Revision(7))));

        let largest = Revision(i64::MAX);
        assert_eq!(if_match(etag(largest).as_bytes()), Ok(Precondition::Revision(largest)));
    }

    #[test]
    fn if_match_skips_weak_tags() {
        let strong = Precondition::OneOf(vec![Revision(7), Revision(9)]);

        assert_eq!(if_match(b"\"7\", W/\"8\",\"9\""), Ok(strong));
        assert_eq!(if_match(b"W/\"7\""), Ok(Precondition::OneOf(Vec::new())));
    }

    #[test]
    fn rejects_malformed_and_unsupported_conditions() {
        let too_large = &b"\"9223372036854775808\""[..];
        let malformed =
            [too_large, b"7", b"\"x\"", b"W/7", b"\"7\", 8", b"\"7\" \"8\"", b"\"-1\"", b"\xff"];
        for tags in malformed {
            assert_eq!(if_match(tags), Err(ApiError::bad_etag()), "{tags:?}");
        }

        assert_eq!(parse_headers(None, Some(b"\"7\"")), Err(ApiError::bad_etag()));
        assert_eq!(parse_headers(Some(b"*"), Some(b"*")), Err(ApiError::bad_etag()));
    }

    #[test]
    fn finds_a_tag_in_a_list() {
        let tag = etag(Revision(7));

        for tags in [&b"\"7\""[..], b"*", b"\"6\", \"7\"", b"W/\"7\""] {
            assert!(matches_etag(tags, &tag), "{tags:?}");
        }
        for tags in [&b""[..], b"7", b"\"77\"", b"\"6\" \"7\""] {
            assert!(!matches_etag(tags, &tag), "{tags:?}");
        }
    }
}
