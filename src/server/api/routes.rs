//! Maps request paths to handlers.

use std::borrow::Cow;

use super::{
    calls::{self, Row, calls},
    discovery::{self, Place},
    page,
};

/// The handler that a path selects.
#[derive(Clone)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) enum Route {
    Call(&'static Row),
    /// A path under `/v3/` that is not a known call.
    NoCall,
    Page(Page),
    /// The raw value of a key: what follows `/kv/`, still percent-encoded, is the key.
    Key(String),
    Metrics,
    /// What follows `/services`.
    Services(String),
    /// What follows `/devices`, still percent-encoded.
    Devices(String),
    /// What follows `/self`.
    Own(String),
    Discovery(Place),
    /// A web UI path that needs a credential: what follows `/page`.
    Browser(String),
    /// A web UI path that needs no credential: the static files, which browsers also get at `/`, and the login.
    OpenPage(String),
    Moved(String),
    Nothing,
}

impl Route {
    /// Returns whether this is a call whose permissions are checked only once, at the start.
    pub(super) fn is_decided_once(&self) -> bool {
        matches!(self, Route::Call(row) if row.is_decided_once())
    }

    /// Returns whether a discovery-only server serves this route. Such routes cannot read or write arbitrary keys.
    pub(super) fn is_for_strangers(&self) -> bool {
        matches!(self, Route::Page(_) | Route::Metrics | Route::Discovery(_))
    }
}

/// A version or health endpoint.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Page {
    Version,
    Health,
    /// With the name of a single check, if the path has one.
    Livez(Option<Check>),
    Readyz(Option<Check>),
}

/// The checks of /livez and /readyz.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    pub(super) const LIVEZ: &[Check] = &[Check::SerializableRead];
    pub(super) const READYZ: &[Check] =
        &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

    pub(super) fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }
}

/// The paths of all calls.
pub fn paths() -> impl Iterator<Item = &'static str> {
    let paths = calls().flat_map(|call| [call.target.path].into_iter().chain(call.old_path));
    paths.filter(|path| !path.is_empty())
}

/// The route of a request. `path` is as received.
pub(super) fn find(path: &str) -> Route {
    let path = match path.strip_prefix("/v3beta/") {
        Some(rest) => Cow::Owned(format!("/v3/{rest}")),
        None => Cow::Borrowed(path),
    };
    if let Some(row) = calls::find(&path) {
        return Route::Call(row);
    }
    if let Some(key) = path.strip_prefix("/kv/") {
        return Route::Key(key.to_owned());
    }
    if let Some(clean) = cleaned(&path) {
        return Route::Moved(clean);
    }
    // Matches `/services` and `/services/web`, for example, and returns the rest of the path.
    let below = |page: &str| {
        path.strip_prefix(page).filter(|rest| rest.is_empty() || rest.starts_with('/')).map(str::to_owned)
    };
    let found = below("/devices").map(Route::Devices);
    let found =
        found.or_else(|| below("/services").map(Route::Services)).or_else(|| below("/self").map(Route::Own));
    let page = |path: String| if page::is_open(&path) { Route::OpenPage(path) } else { Route::Browser(path) };
    if let Some(route) = found.or_else(|| below("/page").map(page)) {
        return route;
    }
    match &*path {
        "/v3" => Route::Moved("/v3/".to_owned()),
        "/version" => Route::Page(Page::Version),
        "/health" => Route::Page(Page::Health),
        "/livez" => Route::Page(Page::Livez(None)),
        "/readyz" => Route::Page(Page::Readyz(None)),
        "/metrics" => Route::Metrics,
        path if path.starts_with("/v3/") => Route::NoCall,
        path => match discovery::find(path) {
            Some(place) => Route::Discovery(place),
            None => sub_page(path).map_or(Route::Nothing, Route::Page),
        },
    }
}

fn sub_page(path: &str) -> Option<Page> {
    let check = |checks: &[Check], name| checks.iter().copied().find(|check| check.name() == name);
    if let Some(name) = path.strip_prefix("/livez/") {
        return check(Check::LIVEZ, name).map(|check| Page::Livez(Some(check)));
    }
    let name = path.strip_prefix("/readyz/")?;
    check(Check::READYZ, name).map(|check| Page::Readyz(Some(check)))
}

/// Removes empty, `.` and `..` segments from a path, like Go's ServeMux. Returns `None` if the path is already clean.
fn cleaned(path: &str) -> Option<String> {
    let is_clean = path.starts_with('/')
        && path[1..].split('/').rev().skip(1).all(|step| !matches!(step, "" | "." | ".."))
        && !matches!(path.rsplit('/').next(), Some("." | ".."));
    if is_clean {
        return None;
    }
    let mut steps = Vec::new();
    for step in path.split('/') {
        match step {
            "" | "." => {}
            ".." => drop(steps.pop()),
            step => steps.push(step),
        }
    }
    let end = if path.ends_with('/') && !steps.is_empty() { "/" } else { "" };
    Some(format!("/{}{end}", steps.join("/")))
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    impl PartialEq for Row {
        fn eq(&self, other: &Row) -> bool {
            self.target == other.target
        }
    }

    impl fmt::Debug for Row {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.target.path)
        }
    }

    fn method(path: &str) -> Option<&'static str> {
        match find(path) {
            Route::Call(row) => Some(row.target.method),
            _ => None,
        }
    }

    #[test]
    fn where_paths_lead() {
        assert_eq!(method("/v3/kv/range"), Some("Range"));
        assert_eq!(method("/v3beta/kv/range"), Some("Range"));
        assert_eq!(method("/v3/kv/lease/revoke"), Some("LeaseRevoke"));
        let moved = |to: &str| Route::Moved(to.to_owned());
        let cases = [
            ("/v3", moved("/v3/")),
            ("/v3//kv/range", moved("/v3/kv/range")),
            ("//evil.example/", moved("/evil.example/")),
            ("/v3/../version", moved("/version")),
            ("/v3/.", moved("/v3")),
            ("//", moved("/")),
            ("*", moved("/*")),
            ("/v3/", Route::NoCall),
            ("/v3/kv/range/", Route::NoCall),
            ("/v3/KV/range", Route::NoCall),
            ("/v3/kv/lease/grant", Route::NoCall),
            ("/v3alpha/kv/range", Route::Nothing),
            ("/", Route::Nothing),
            ("/kv", Route::Nothing),
            ("/health/", Route::Nothing),
            ("/livez/linearizable_read", Route::Nothing),
            ("/livez/serializable_read", Route::Page(Page::Livez(Some(Check::SerializableRead)))),
            ("/readyz/non_learner", Route::Page(Page::Readyz(Some(Check::NonLearner)))),
            ("/kv//boards/../a", Route::Key("/boards/../a".to_owned())),
            ("/kv/", Route::Key(String::new())),
            ("/services/web/pass", Route::Services("/web/pass".to_owned())),
            ("/self", Route::Own(String::new())),
            ("/selfish", Route::Nothing),
            ("/page/style.css", Route::OpenPage("/style.css".to_owned())),
            ("/page/events", Route::Browser("/events".to_owned())),
        ];
        for (path, route) in cases {
            assert_eq!(find(path), route, "{path}");
        }
    }

    #[test]
    fn no_path_stands_twice() {
        let mut all: Vec<&str> = paths().collect();
        all.sort_unstable();
        assert!(all.windows(2).all(|two| two[0] != two[1]), "{all:?}");
    }
}
