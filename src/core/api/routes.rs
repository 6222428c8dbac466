//! Maps a request's path to a `Route`, which selects the handler in `Api::serve`.
//!
//! A call is an RPC under `/v3/`. A probe is one of etcd's version and health endpoints.

use std::borrow::Cow;

use solder_http::RequestClass;
use solder_join::registry::{self, DiscoveryPath};

use super::calls::{self, Endpoint, calls};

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
    /// The description of this API.
    OpenApi,
    Discovery(DiscoveryPath),
    /// A part of the status, for `solder status` and other boards: what follows `/page`.
    Overview(String),
    /// A route of the extension with this index.
    Extension(usize, ExtensionRoute),
    Redirect(String),
    /// The keys of etcd's v2 API, which Solder does not have.
    V2Keys,
    NotFound,
}

/// How the core treats a request that an extension serves.
#[derive(Clone, Debug, PartialEq)]
pub struct ExtensionRoute {
    pub credentials: Credentials,
    pub class: RequestClass,
    /// A credential that the client has sent outside the usual headers.
    pub token: Option<Vec<u8>>,
    /// The path may contain `//` or `..`, which would otherwise cause a redirect.
    pub is_verbatim: bool,
    /// Errors have the format of etcd's calls, also those that precede the handler.
    pub has_json_errors: bool,
}

impl ExtensionRoute {
    pub fn new(credentials: Credentials, class: RequestClass) -> ExtensionRoute {
        ExtensionRoute {
            credentials,
            class,
            token: None,
            is_verbatim: false,
            has_json_errors: false,
        }
    }
}

/// Where a route's clients send their credential, and what happens if it is missing while
/// authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Credentials {
    /// Nobody needs one.
    None,
    /// In a header. Over plain HTTP, the handler decides whether it needs one.
    Optional,
    /// In a header. The handler decides, and errors have the format of etcd's calls.
    Call,
    /// In a header. A client without one gets status 401.
    Header,
    /// Like `Header`, but browsers may send a cookie instead.
    Cookie,
    /// Like `Header`, but the status is 403, for clients to which 401 means that the server does
    /// not use tokens.
    HeaderOr403,
}

impl Credentials {
    /// Returns whether a client that needs a credential never reaches the handler without one.
    pub(super) fn is_required(self) -> bool {
        matches!(self, Credentials::Header | Credentials::Cookie | Credentials::HeaderOr403)
    }
}

impl Route {
    pub(super) fn credentials(&self) -> Credentials {
        match self {
            Route::Call(_) | Route::UnknownCall => Credentials::Call,
            Route::Key(_) => Credentials::Header,
            Route::Overview(_) => Credentials::Cookie,
            Route::Extension(_, route) => route.credentials,
            _ => Credentials::Optional,
        }
    }

    /// A generated client cannot parse a line of text where it expects JSON.
    pub(super) fn has_json_errors(&self) -> bool {
        match self {
            Route::Call(_) | Route::UnknownCall => true,
            Route::Extension(_, route) => route.has_json_errors,
            _ => false,
        }
    }

    pub(super) fn is_unary_call(&self) -> bool {
        matches!(self, Route::Call(endpoint) if endpoint.is_unary())
    }

    /// Such a route must respond quickly, whatever the state of the cluster.
    pub(super) fn is_monitoring(&self) -> bool {
        matches!(self, Route::Probe(_) | Route::Metrics)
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
    DebugVars,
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

    fn find(checks: &[ProbeCheck], name: &str) -> Option<ProbeCheck> {
        checks.iter().copied().find(|check| check.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            ProbeCheck::DataCorruption => "data_corruption",
            ProbeCheck::SerializableRead => "serializable_read",
            ProbeCheck::LinearizableRead => "linearizable_read",
            ProbeCheck::NonLearner => "non_learner",
        }
    }
}

/// The HTTP paths of all calls. A gRPC-only call has an empty path, and is left out.
pub fn paths() -> impl Iterator<Item = &'static str> {
    let mut paths = Vec::new();
    for call in calls() {
        paths.push(call.target.path);
        if let Some(old_path) = call.old_path {
            paths.push(old_path);
        }
    }
    paths.into_iter().filter(|path| !path.is_empty())
}

/// The core's route for a request. `path` is as received.
pub(super) fn find(path: &str) -> Route {
    // Clients of older etcd versions use `/v3beta/` for the same calls.
    let path = match path.strip_prefix("/v3beta/") {
        Some(rest) => Cow::Owned(format!("/v3/{rest}")),
        None => Cow::Borrowed(path),
    };

    if let Some(endpoint) = calls::find(&path) {
        return Route::Call(endpoint);
    }
    // A key may contain `//` or `..`, so it is matched before the path is cleaned.
    if let Some(key) = path.strip_prefix("/kv/") {
        return Route::Key(key.to_owned());
    }
    if let Some(clean) = clean_path(&path) {
        return Route::Redirect(clean);
    }

    match strip_segment(&path, "/page") {
        Some(rest) => Route::Overview(rest.to_owned()),
        None => find_by_whole_path(&path),
    }
}

/// Strips a whole leading segment: `/self` matches `/self` and `/self/name`, but not `/selfish`.
pub fn strip_segment<'p>(path: &'p str, segment: &str) -> Option<&'p str> {
    path.strip_prefix(segment).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn find_by_whole_path(path: &str) -> Route {
    match path {
        "/v3" => Route::Redirect("/v3/".to_owned()),
        "/version" => Route::Probe(Probe::Version),
        "/debug/vars" => Route::Probe(Probe::DebugVars),
        "/health" => Route::Probe(Probe::Health),
        "/livez" => Route::Probe(Probe::Livez(None)),
        "/readyz" => Route::Probe(Probe::Readyz(None)),
        "/metrics" => Route::Metrics,
        "/openapi.json" => Route::OpenApi,
        path if path.starts_with("/v3/") => Route::UnknownCall,
        path if strip_segment(path, "/v2/keys").is_some() => Route::V2Keys,
        path => match registry::find(path) {
            Some(parsed) => Route::Discovery(parsed),
            None => single_check(path).map_or(Route::NotFound, Route::Probe),
        },
    }
}

/// Parses a path that names one check, such as `/readyz/non_learner`.
fn single_check(path: &str) -> Option<Probe> {
    if let Some(name) = path.strip_prefix("/livez/") {
        let check = ProbeCheck::find(ProbeCheck::LIVEZ, name)?;
        return Some(Probe::Livez(Some(check)));
    }

    let name = path.strip_prefix("/readyz/")?;
    let check = ProbeCheck::find(ProbeCheck::READYZ, name)?;
    Some(Probe::Readyz(Some(check)))
}

/// Removes empty, `.` and `..` segments from a path, like Go's ServeMux. Returns `None` if the path
/// is already clean.
fn clean_path(path: &str) -> Option<String> {
    if is_clean(path) {
        return None;
    }

    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            segment => segments.push(segment),
        }
    }

    let trailing_slash = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    Some(format!("/{}{trailing_slash}", segments.join("/")))
}

/// Returns whether `path` is absolute and has no empty, `.` or `..` segment. It may end in a slash.
fn is_clean(path: &str) -> bool {
    let Some(relative) = path.strip_prefix('/') else { return false };
    relative.split_terminator('/').all(|segment| !matches!(segment, "" | "." | ".."))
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
    fn finds_calls_by_their_current_and_old_paths() {
        assert_eq!(method("/v3/kv/range"), Some("Range"));
        assert_eq!(method("/v3beta/kv/range"), Some("Range"));
        assert_eq!(method("/v3/kv/lease/revoke"), Some("LeaseRevoke"));
    }

    #[test]
    fn maps_other_paths_to_routes() {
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
            ("/v2/keys", Route::V2Keys),
            ("/v2/keys/a/b", Route::V2Keys),
            ("/v2/keyset", Route::NotFound),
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
            ("/page/overview", Route::Overview("/overview".to_owned())),
            ("/pages", Route::NotFound),
        ];

        for (path, route) in cases {
            assert_eq!(find(path), route, "{path}");
        }
    }

    #[test]
    fn call_paths_are_unique() {
        let mut sorted: Vec<&str> = paths().collect();
        sorted.sort_unstable();

        assert!(sorted.windows(2).all(|pair| pair[0] != pair[1]), "{sorted:?}");
    }
}
