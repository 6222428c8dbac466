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

        // A request has few headers, so a search is faster than hashing the name. Most names are in
        // lower case already, and an exact comparison is faster.
        let is_match = |key: &str| key == name || key.eq_ignore_ascii_case(name);
        let found = self.map.iter().find(|(key, _)| is_match(key.as_str()));
        found.map(|(_, value)| value.as_bytes())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.map.values().map(|value| ENTRY_BYTES + value.len()).sum()
    }
}

/// The headers or trailers of a response. A clone is cheaper than building the same headers again.
#[derive(Clone, Default)]
pub struct ResponseHeaders(pub(super) HeaderMap);

impl ResponseHeaders {
    /// Adds a header, unless its value contains a control character. `name` must be in lower case.
    pub fn with(mut self, name: &'static str, value: &str) -> ResponseHeaders {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.0.insert(HeaderName::from_static(name), value);
        }
        self
    }

    /// Like `with`, for a valid value. Clones then share its bytes without counting references.
    pub fn with_static(mut self, name: &'static str, value: &'static str) -> ResponseHeaders {
        self.0.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        self
    }

    pub fn followed_by(mut self, others: ResponseHeaders) -> ResponseHeaders {
        self.0.extend(others.0);
        self
    }
}
