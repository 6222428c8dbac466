//! The first event of a stream. It tells the web UI what its client may do, so that the web UI can
//! hide all other controls.

use serde::Serialize;
use solder_base::types::{KeyRange, RangeEnd, hex};
use solder_service_runtime::SERVICES_PREFIX;

use super::{Api, Caller, Needs, WebUiApi};

#[derive(PartialEq, Serialize)]
pub(super) struct Hello {
    board: String,
    /// The CSRF token.
    token: String,
    limits: Limits,
    allowed: AllowedParts,
}

#[derive(PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Limits {
    /// The name of the client's access token or user.
    access: Option<String>,
    /// See `encode_range`.
    writable_ranges: Vec<[String; 2]>,
}

#[derive(PartialEq, Serialize)]
struct AllowedParts {
    services: bool,
    keys: bool,
    admin: bool,
}

impl Hello {
    pub(super) async fn new(api: &Api, caller: &Caller) -> Hello {
        let may_list =
            async |prefix: &str| api.readable_under(caller, prefix.as_bytes()).await.is_ok();
        let grant = caller.access_token();
        let only_switches = grant.is_some_and(|grant| grant.rights.prefixes().next().is_none());
        let allowed = AllowedParts {
            services: may_list(SERVICES_PREFIX).await,
            keys: !only_switches && may_list("").await,
            admin: api.authorize(caller, Needs::manage()).await.is_ok(),
        };

        let token_name = grant.map(|grant| grant.credential.token_name().to_owned());
        let writable = if allowed.admin { vec![KeyRange::all()] } else { writable(api, caller) };
        let limits = Limits {
            access: token_name.or_else(|| Some(caller.user()?.login.user.clone())),
            writable_ranges: writable.iter().map(encode_range).collect(),
        };

        let token = api.extension::<WebUiApi>().csrf_token.clone();
        Hello { board: api.member.name(), token, limits, allowed }
    }

    pub(super) fn is_admin(&self) -> bool {
        self.allowed.admin
    }
}

/// Returns the keys that a limited token or a user's roles may write.
fn writable(api: &Api, caller: &Caller) -> Vec<KeyRange> {
    if let Some(grant) = caller.access_token() {
        let prefixes = grant.rights.write_prefixes();
        return prefixes.iter().map(|prefix| KeyRange::prefix(prefix)).collect();
    }

    let Some(user) = caller.user() else { return Vec::new() };
    let users = api.member.auth().users();
    let permissions = users.permissions(&user.login.user).filter(|permission| permission.writes);
    permissions.map(|permission| permission.range.clone()).collect()
}

/// Returns a range's first key and the key after its last, in hexadecimal. An empty key stands for
/// no bound.
fn encode_range(range: &KeyRange) -> [String; 2] {
    let start = if *range == KeyRange::all() { String::new() } else { hex(&range.key) };
    let end = match range.end() {
        RangeEnd::Single => hex(KeyRange::key_after(&range.key)),
        RangeEnd::Open => String::new(),
        RangeEnd::Before(end) => hex(end),
    };
    [start, end]
}
