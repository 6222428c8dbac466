//! Parses the query string of a URL.

use solder_base::input;
use solder_http::decode_query;

use super::errors::{ApiError, ApiResult};

/// The decoded names and values of the parameters, in order. A name may occur more than once.
#[derive(Debug)]
pub struct Query(Vec<(String, String)>);

impl Query {
    pub fn first(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Reads a boolean parameter. It is true if present, unless its value is one such as `false` or
    /// `no`. Fails if the value is not a boolean.
    pub fn flag(&self, name: &str) -> ApiResult<bool> {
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
pub fn parse_lenient(query: Option<&str>) -> Query {
    let pairs = query.and_then(|query| decode_query(query).ok());
    Query(pairs.unwrap_or_default())
}

/// Parses a query, and rejects parameters that cannot be decoded.
pub fn parse(query: Option<&str>) -> ApiResult<Query> {
    let pairs = decode_query(query.unwrap_or_default()).map_err(|_| ApiError::bad_escape())?;
    Ok(Query(pairs))
}

/// Parses a query, and rejects parameters that cannot be decoded or are not in `allowed`. If the
/// typo `?tll=10s` were ignored, the value would never expire.
pub fn parse_strict(query: Option<&str>, allowed: &[&str]) -> ApiResult<Query> {
    let Query(pairs) = parse(query)?;

    for (name, _) in &pairs {
        if !allowed.contains(&name.as_str()) {
            return Err(ApiError::unknown_parameter(name, allowed));
        }
    }
    Ok(Query(pairs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lenient_parsing_ignores_a_query_with_a_bad_escape() {
        let query = parse_lenient(Some("exclude=A&verbose&exclude=B&x=%zz"));

        assert!(query.first("exclude").is_none());
    }

    #[test]
    fn reads_repeated_parameters_and_flags() {
        let query = parse_lenient(Some("exclude=A&verbose&exclude=B+C&f=No&g=perhaps"));

        assert_eq!(query.all("exclude").collect::<Vec<_>>(), ["A", "B C"]);
        assert_eq!(query.first("verbose"), Some(""));
        assert_eq!(query.first("none"), None);

        assert_eq!(query.flag("verbose"), Ok(true));
        assert_eq!(query.flag("f"), Ok(false));
        assert_eq!(query.flag("none"), Ok(false));

        let error = query.flag("g").unwrap_err();
        assert_eq!(error.message, "g must be true or false, not \"perhaps\"");
    }

    #[test]
    fn strict_parsing_rejects_unknown_parameters() {
        assert!(parse_strict(None, &[]).is_ok());
        assert!(parse_strict(Some("prefix"), &["prefix"]).is_ok());

        let error = parse_strict(Some("tll=1"), &["prefix", "ttl"]).unwrap_err();
        assert_eq!(error.message, "unknown parameter \"tll\". Allowed parameters: prefix, ttl");
    }
}
