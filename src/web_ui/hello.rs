//! The first event of a stream. It tells the web UI what its client may do, so that the web UI can
//! hide all other controls.

use serde::Serialize;
use solder_base::types::{KeyRange, Permission, RangeEnd, hex};
use solder_service_runtime::SERVICES_PREFIX;

use super::{Api, Caller, Needs, WebUiApi};

#[derive(PartialEq, Serialize)]
pub(super) struct Hello {
    board: String,
    /// The CSRF token.
    token: String,
    limits: Limits,
    allowed: AllowedParts,
    /// A user's permissions. Their change repeats the event, so that the web UI loads all again.
    #[serde(skip)]
    permissions: Vec<Permission>,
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

        let user = caller.user().map(|user| user.login.user.as_str());
        let users = api.member.auth().users();
        let permissions = Vec::from_iter(user.iter().flat_map(|it| users.permissions(it)).cloned());

        let writable: Vec<KeyRange> = match grant {
            _ if allowed.admin => vec![KeyRange::all()],
            Some(grant) => {
                grant.rights.write_prefixes().iter().map(|it| KeyRange::prefix(it)).collect()
            }
            None => permissions.iter().filter(|it| it.writes).map(|it| it.range.clone()).collect(),
        };
        let limits = Limits {
            access: grant.map(|grant| grant.credential.token_name()).or(user).map(str::to_owned),
            writable_ranges: writable.iter().map(encode_range).collect(),
        };

        let token = api.extension::<WebUiApi>().csrf_token.clone();
        Hello { board: api.member.name(), token, limits, allowed, permissions }
    }

    pub(super) fn is_admin(&self) -> bool {
        self.allowed.admin
    }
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
