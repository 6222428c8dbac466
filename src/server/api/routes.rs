//! Maps request paths to handlers.

use std::borrow::Cow;

use super::calls::{self, Endpoint, calls};
use super::discovery::{self, DiscoveryPath};
use super::web_ui;

/// The handler that a path selects.
#[derive(Clone)]
#[cfg_attr(test, derive(Debug, PartialEq))]
pub(crate) enum Route {
    Call(&'static Endpoint),
    /// A path under `/v3/` that is not a known call.
    UnknownCall,
    Probe(Probe),
    /// The raw value of a key: what follows `/kv/`, still percent-encoded, is the key.
    Key(String),
    Metrics,
    /// What follows `/services`.
    Services(String),
    /// What follows `/devices`, still percent-encoded.
    Devices(String),
    /// What follows `/self`.
    SelfInfo(String),
    Discovery(DiscoveryPath),
    /// A web UI path that needs a credential: what follows `/page`.
    WebUi(String),
    /// A web UI path that needs no credential: the static files, which browsers also get at `/`,
    /// and the login.
    PublicWebUi(String),
    Redirect(String),
    NotFound,
}

impl Route {
    /// Returns whether this is a call whose permissions are checked only once, at the start.
    pub(super) fn is_authorized_once(&self) -> bool {
        matches!(self, Route::Call(endpoint) if endpoint.is_authorized_once())
    }

    /// Returns whether a discovery-only server serves this route. Such routes cannot read or write
    /// arbitrary keys.
    pub(super) fn is_discovery_route(&self) -> bool {
        matches!(self, Route::Probe(_) | Route::Metrics | Route::Discovery(_))
    }
}

/// A version or health endpoint.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Probe {
    Version,
    Health,
    /// With the name of a single check, if the path has one.
    Livez(Option<ProbeCheck>),
    Readyz(Option<ProbeCheck>),
}

/// The checks of /livez and /readyz.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ProbeCheck {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl ProbeCheck {
    pub(super) const LIVEZ: &[Self] = &[Self::SerializableRead];
    pub(super) const READYZ: &[Self] =
        &[Self::DataCorruption, Self::SerializableRead, Self::LinearizableRead, Self::NonLearner];

    pub(super) fn name(self) -> &'static str {
        match self {
            ProbeCheck::DataCorruption => "data_corruption",
            ProbeCheck::SerializableRead => "serializable_read",
            ProbeCheck::LinearizableRead => "linearizable_read",
            ProbeCheck::NonLearner => "non_learner",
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
    if let Some(endpoint) = calls::find(&path) {
        return Route::Call(endpoint);
    }
    if let Some(key) = path.strip_prefix("/kv/") {
        return Route::Key(key.to_owned());
    }
    if let Some(clean) = clean_path(&path) {
        return Route::Redirect(clean);
    }
    // Matches `/services` and `/services/web`, for example, and returns the rest of the path.
    let under = |page: &str| {
        path.strip_prefix(page)
            .filter(|rest| rest.is_empty() || rest.starts_with('/'))
            .map(str::to_owned)
    };
    let found =
        under("/devices").map(Route::Devices).or_else(|| under("/services").map(Route::Services));
    let found = found.or_else(|| under("/self").map(Route::SelfInfo));
    let page = |path: String| {
        if web_ui::is_public(&path) { Route::PublicWebUi(path) } else { Route::WebUi(path) }
    };
    if let Some(route) = found.or_else(|| under("/page").map(page)) {
        return route;
    }
    match &*path {
        "/v3" => Route::Redirect("/v3/".to_owned()),
        "/version" => Route::Probe(Probe::Version),
        "/health" => Route::Probe(Probe::Health),
        "/livez" => Route::Probe(Probe::Livez(None)),
        "/readyz" => Route::Probe(Probe::Readyz(None)),
        "/metrics" => Route::Metrics,
        path if path.starts_with("/v3/") => Route::UnknownCall,
        path => match discovery::find(path) {
            Some(parsed) => Route::Discovery(parsed),
            None => single_check(path).map_or(Route::NotFound, Route::Probe),
        },
    }
}

fn single_check(path: &str) -> Option<Probe> {
    let check =
        |checks: &[ProbeCheck], name| checks.iter().copied().find(|check| check.name() == name);
    if let Some(name) = path.strip_prefix("/livez/") {
        return check(ProbeCheck::LIVEZ, name).map(|check| Probe::Livez(Some(check)));
    }
    let name = path.strip_prefix("/readyz/")?;
    check(ProbeCheck::READYZ, name).map(|check| Probe::Readyz(Some(check)))
}

/// Removes empty, `.` and `..` segments from a path, like Go's ServeMux. Returns `None` if the path
/// is already clean.
fn clean_path(path: &str) -> Option<String> {
    let is_clean = path.starts_with('/')
        && path[1..].split('/').rev().skip(1).all(|segment| !matches!(segment, "" | "." | ".."))
        && !matches!(path.rsplit('/').next(), Some("." | ".."));
    if is_clean {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    Some(format!("/{}{end}", segments.join("/")))
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    impl PartialEq for Endpoint {
        fn eq(&self, other: &Endpoint) -> bool {
            self.target == other.target
        }
    }

    impl fmt::Debug for Endpoint {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.target.path)
        }
    }

    fn method(path: &str) -> Option<&'static str> {
        match find(path) {
            Route::Call(endpoint) => Some(endpoint.target.method),
            _ => None,
        }
    }

    #[test]
    fn where_paths_lead() {
        assert_eq!(method("/v3/kv/range"), Some("Range"));
        assert_eq!(method("/v3beta/kv/range"), Some("Range"));
        assert_eq!(method("/v3/kv/lease/revoke"), Some("LeaseRevoke"));
        let moved = |to: &str| Route::Redirect(to.to_owned());
        let cases = [
            ("/v3", moved("/v3/")),
            ("/v3//kv/range", moved("/v3/kv/range")),
            ("//evil.example/", moved("/evil.example/")),
            ("/v3/../version", moved("/version")),
            ("/v3/.", moved("/v3")),
            ("//", moved("/")),
            ("*", moved("/*")),
            ("/v3/", Route::UnknownCall),
            ("/v3/kv/range/", Route::UnknownCall),
            ("/v3/KV/range", Route::UnknownCall),
            ("/v3/kv/lease/grant", Route::UnknownCall),
            ("/v3alpha/kv/range", Route::NotFound),
            ("/", Route::NotFound),
            ("/kv", Route::NotFound),
            ("/health/", Route::NotFound),
            ("/livez/linearizable_read", Route::NotFound),
            (
                "/livez/serializable_read",
                Route::Probe(Probe::Livez(Some(ProbeCheck::SerializableRead))),
            ),
            ("/readyz/non_learner", Route::Probe(Probe::Readyz(Some(ProbeCheck::NonLearner)))),
            ("/kv//boards/../a", Route::Key("/boards/../a".to_owned())),
            ("/kv/", Route::Key(String::new())),
            ("/services/web/pass", Route::Services("/web/pass".to_owned())),
            ("/self", Route::SelfInfo(String::new())),
            ("/selfish", Route::NotFound),
            ("/page/style.css", Route::PublicWebUi("/style.css".to_owned())),
            ("/page/events", Route::WebUi("/events".to_owned())),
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
