//! Parses the query string of a URL.

use solder_base::input;

use super::errors::{ApiError, ApiResult};
use crate::http::decode_query;

#[derive(Debug)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn first(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| &**value)
    }

    /// Reads a boolean parameter. It is true if present, unless its value is one such as `false` or
    /// `no`. Fails if the value is not a boolean.
    pub(crate) fn flag(&self, name: &str) -> ApiResult<bool> {
        match self.first(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => {
                input::parse_bool(value).ok_or_else(|| ApiError::bad_boolean(name, value))
            }
        }
    }
}

/// Parses a query. If any parameter cannot be decoded, the whole query is ignored.
pub(crate) fn parse_lenient(query: Option<&str>) -> Query {
    Query(query.and_then(|query| decode_query(query).ok()).unwrap_or_default())
}

/// Parses a query, and rejects parameters that cannot be decoded or are not in `allowed`. If the
/// typo `?tll=10s` were ignored, the value would never expire.
pub(crate) fn parse_strict(query: Option<&str>, allowed: &[&str]) -> ApiResult<Query> {
    let pairs = decode_query(query.unwrap_or_default()).map_err(|_| ApiError::bad_escape())?;
    match pairs.iter().find(|(key, _)| !allowed.contains(&&**key)) {
        Some((key, _)) => Err(ApiError::unknown_parameter(key, allowed)),
        None => Ok(Query(pairs)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters() {
        let query = parse_lenient(Some("exclude=A&verbose&exclude=B&x=%zz"));
        assert!(query.first("exclude").is_none());
        let query = parse_lenient(Some("exclude=A&verbose&exclude=B+C&f=No&g=perhaps"));
        assert_eq!(query.all("exclude").collect::<Vec<_>>(), ["A", "B C"]);
        assert_eq!((query.first("verbose"), query.first("none")), (Some(""), None));
        assert_eq!(
            ["verbose", "f", "none"].map(|name| query.flag(name)),
            [Ok(true), Ok(false), Ok(false)]
        );
        let error = query.flag("g").unwrap_err();
        assert_eq!(error.message, "g must be true or false, not \"perhaps\"");
        assert!(parse_strict(None, &[]).is_ok());
        assert!(parse_strict(Some("prefix"), &["prefix"]).is_ok());
        let error = parse_strict(Some("tll=1"), &["prefix", "ttl"]).unwrap_err();
        assert_eq!(error.message, "unknown parameter \"tll\". Allowed parameters: prefix, ttl");
    }
}
