//! The headers of HTTP/2 requests and responses.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::name_filter::NameFilter;

/// An estimate for a header's name and its entry in the map.
const ENTRY_BYTES: usize = 64;

#[derive(Default)]
pub(crate) struct RequestHeaders {
    map: HeaderMap,
    name_filter: NameFilter,
}

impl RequestHeaders {
    pub(super) fn new(map: HeaderMap) -> RequestHeaders {
        let mut name_filter = NameFilter::default();
        for name in map.keys() {
            name_filter.insert(name.as_str());
        }
        RequestHeaders { map, name_filter }
    }

    /// The value of the first header with this name, ignoring case.
    pub(crate) fn get(&self, name: &str) -> Option<&[u8]> {
        if !self.name_filter.may_contain(name) {
            return None;
        }

        // A request has few headers, so a search is faster than hashing the name.
        let found = self.map.iter().find(|(key, _)| key.as_str().eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_bytes())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.map.values().map(|value| ENTRY_BYTES + value.len()).sum()
    }
}

/// A header or trailer of a response. Its name must be in lower case.
#[derive(Clone)]
pub struct Header {
    name: HeaderName,
    value: HeaderValue,
}

impl Header {
    /// For a `static`, which is validated at compile time and sent without a copy.
    pub const fn from_static(name: &'static str, value: &'static str) -> Header {
        Header { name: HeaderName::from_static(name), value: HeaderValue::from_static(value) }
    }

    /// Returns `None` if the value contains a control character.
    pub fn new(name: &'static str, value: &str) -> Option<Header> {
        let value = HeaderValue::from_str(value).ok()?;
        Some(Header { name: HeaderName::from_static(name), value })
    }
}

pub(super) fn header_map(headers: &[Header]) -> HeaderMap {
    let mut map = HeaderMap::with_capacity(headers.len());
    for header in headers {
        map.insert(header.name.clone(), header.value.clone());
    }
    map
}
