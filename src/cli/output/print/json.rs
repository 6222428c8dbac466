//! The `json` output format, which matches how Go's `encoding/json` writes etcd's structs. Unlike in the JSON gateway,
//! all integers and enums are JSON numbers, and some responses have their header fields at the top level.

use solder_client::rpc::{
    self, AccessStatus, ClusterRolesResponse, Form, InviteStatus, LeaseTimeToLiveResponse, Member,
    MemberListResponse, MemberPosition, ResponseHeader, ResponseOp, StatusResponse, TxnResponse, Value,
    WatchResponse,
};

use super::{Answer, Health, Style, is_unreached, role_of};
use crate::go;

pub(super) fn text(answer: &Answer<'_>, style: &Style) -> String {
    match answer {
        Answer::Get(response) => of(*response),
        Answer::Put(response) => of(*response),
        Answer::Delete(response) => of(*response),
        Answer::Txn(response) => txn(response),
        Answer::Watch(response) => watch(response),
        Answer::Grant(response) => flat(&response.header)
            .raw("ID", response.id)
            .raw("TTL", response.ttl)
            .raw("Error", string(&response.error))
            .end(),
        Answer::Revoke(_, response) => of(*response),
        Answer::KeepAlive(response) => {
            flat(&response.header).raw("ID", response.id).raw("TTL", response.ttl).end()
        }
        Answer::TimeToLive { response, .. } => time_to_live(response),
        Answer::Leases(response) => {
            let leases = response.leases.iter().map(|lease| Object::new().raw("id", lease.id).end());
            flat(&response.header).raw("leases", array(leases)).end()
        }
        Answer::Alarms(response) => of(*response),
        Answer::MemberChanged { added, header, members, .. } => {
            with_header(header).field("member", &added.cloned()).field("members", *members).end()
        }
        Answer::ClusterSettings(settings) => of(*settings),
        Answer::KeyRenewed(_, renewed) => of(*renewed),
        Answer::Invited(invited) => with_header(&invited.header)
            .field("url", &invited.url)
            .field("id", &invited.id)
            .raw("TTL", invited.ttl)
            .end(),
        Answer::AccessMade(made) => with_header(&made.header)
            .field("url", &made.url)
            .raw("TTL", made.ttl)
            .field("page", &made.page)
            .end(),
        Answer::Accesses(response) => {
            let one = |access: &AccessStatus| {
                Object::new()
                    .field("name", &access.name)
                    .raw("readOnly", access.read_only)
                    .field("prefix", &access.prefix)
                    .raw("TTL", access.ttl)
                    .end()
            };
            with_header(&response.header).list("accesses", response.accesses.iter().map(one)).end()
        }
        Answer::Invites(response) => {
            let one = |invite: &InviteStatus| {
                Object::new()
                    .field("id", &invite.id)
                    .raw("replica", invite.replica)
                    .raw("uses", invite.uses)
                    .raw("used", invite.used)
                    .raw("TTL", invite.ttl)
                    .end()
            };
            with_header(&response.header).list("invites", response.invites.iter().map(one)).end()
        }
        Answer::Members(response, known, positions) => members(response, known, positions, style.hex),
        Answer::Health(all) => array(all.iter().map(health)),
        Answer::Status(all) => array(all.iter().map(|(endpoint, response)| status(endpoint, response))),
        Answer::Hashes(all) => {
            array(all.iter().map(|(endpoint, response)| of_endpoint(endpoint, "HashKV", of(response))))
        }
        Answer::Snapshot(found) => Object::new()
            .raw("hash", found.hash)
            .raw("revision", found.revision.0)
            .raw("totalKey", found.total_keys)
            .raw("totalSize", found.total_size)
            .end(),
        Answer::AuthStatus(response) => of(*response),
        Answer::Users(response) => of(*response),
        Answer::User(_, response) => of(*response),
        Answer::Roles(response) => of(*response),
        Answer::Role(_, response) => of(*response),
        Answer::AuthChanged(_, response) => of(*response),
        Answer::LeaderMoved { .. } => Object::new().end(),
    }
}

/// Encodes messages as Go encodes protobuf structs: 64-bit integers and enums are JSON numbers.
struct Go;

impl Form for Go {
    fn wide(out: &mut Vec<u8>, negative: bool, magnitude: u64) {
        rpc::integer(out, negative, magnitude);
    }

    fn named(out: &mut Vec<u8>, _: Option<&str>, number: i32) {
        rpc::integer(out, number < 0, number.unsigned_abs().into());
    }

    fn text(out: &mut Vec<u8>, text: &str) {
        out.extend(string(text).bytes());
    }
}

fn of(message: &impl Value) -> String {
    String::from_utf8(rpc::encode_as::<Go>(message)).expect("JSON is text")
}

/// An object that is being written.
struct Object(String);

impl Object {
    fn new() -> Object {
        Object("{".into())
    }

    /// Adds a field even if it is zero. `value` must already be JSON.
    fn raw(mut self, name: &str, value: impl ToString) -> Object {
        let comma = if self.0.len() > 1 { "," } else { "" };
        self.0 += &format!("{comma}\"{name}\":{}", value.to_string());
        self
    }

    /// Adds a field unless it is zero or empty.
    fn field(self, name: &str, value: &impl Value) -> Object {
        if value.is_absent() { self } else { self.raw(name, of(value)) }
    }

    /// Adds a list unless it is empty. The items must already be JSON.
    fn list(self, name: &str, items: impl ExactSizeIterator<Item = String>) -> Object {
        if items.len() == 0 { self } else { self.raw(name, array(items)) }
    }

    fn end(mut self) -> String {
        self.0.push('}');
        self.0
    }
}

fn array(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

/// Go escapes characters that are special in HTML and JavaScript.
fn string(text: &str) -> String {
    let escape = |json: String, char: char| json.replace(char, &format!("\\u{:04x}", u32::from(char)));
    let json = serde_json::to_string(text).expect("it is text");
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(json, escape)
}

fn with_header(header: &Option<ResponseHeader>) -> Object {
    Object::new().field("header", header)
}

/// Starts an object with the fields of the header.
fn flat(header: &Option<ResponseHeader>) -> Object {
    Object(of(&header.clone().unwrap_or_default()).trim_end_matches('}').to_owned())
}

fn txn(response: &TxnResponse) -> String {
    with_header(&response.header)
        .field("succeeded", &response.succeeded)
        .list("responses", response.responses.iter().map(operation))
        .end()
}

fn operation(operation: &ResponseOp) -> String {
    let inner = match operation {
        ResponseOp::Range(response) => Object::new().raw("response_range", of(response)),
        ResponseOp::Put(response) => Object::new().raw("response_put", of(response)),
        ResponseOp::DeleteRange(response) => Object::new().raw("response_delete_range", of(response)),
        ResponseOp::Txn(response) => Object::new().raw("response_txn", txn(response)),
        ResponseOp::None => return Object::new().raw("Response", "null").end(),
    };
    Object::new().raw("Response", inner.end()).end()
}

fn watch(response: &WatchResponse) -> String {
    // For a rejected watch, etcd's client synthesizes the response.
    let never = response.created && response.canceled;
    let header = response.header.clone().filter(|_| !never).unwrap_or_default();
    let events = if never { "null".into() } else { of(&response.events) };
    Object::new()
        .raw("Header", of(&header))
        .raw("Events", events)
        .raw("CompactRevision", response.compact_revision)
        .raw("Canceled", response.canceled)
        .raw("Created", response.created && !never)
        .end()
}

fn time_to_live(response: &LeaseTimeToLiveResponse) -> String {
    let keys = if response.keys.is_empty() { "null".into() } else { of(&response.keys) };
    flat(&response.header)
        .raw("id", response.id)
        .raw("ttl", response.ttl)
        .raw("granted-ttl", response.granted_ttl)
        .raw("keys", keys)
        .end()
}

/// With `--hex`, member IDs are hexadecimal. If there is no Solder-specific data to print, `--hex` also matches etcdctl
/// in two more ways: the header IDs are hexadecimal, and `clientURLs` is spelled `clientURLS`.
fn members(
    response: &MemberListResponse,
    known: &ClusterRolesResponse,
    positions: &[MemberPosition],
    hex: bool,
) -> String {
    let is_plain = known.roles.is_empty() && known.unreached.is_empty() && positions.is_empty();
    if is_plain && !hex {
        return of(response);
    }
    let id = |id: u64| if hex { string(&format!("{id:x}")) } else { id.to_string() };
    let member = |member: &Member| {
        let role = role_of(&known.roles, member.id);
        let object = Object::new()
            .raw("ID", id(member.id))
            .field("name", &member.name)
            .field("peerURLs", &member.peer_urls)
            .field(if is_plain { "clientURLS" } else { "clientURLs" }, &member.client_urls)
            .field("isLearner", &member.is_learner)
            .field("unreachable", &is_unreached(known, member.id))
            .field("since", &role.since)
            .field("why", &role.why);
        match positions.iter().find(|position| position.id == member.id) {
            Some(at) => object.raw("source", id(at.source)).raw("behind", at.behind).raw("age", at.age).end(),
            None => object.end(),
        }
    };
    let object = if is_plain {
        let given = response.header.clone().unwrap_or_default();
        let header = Object::new()
            .raw("cluster_id", id(given.cluster_id))
            .raw("member_id", id(given.member_id))
            .field("revision", &given.revision)
            .field("raft_term", &given.raft_term);
        Object::new().raw("header", header.end())
    } else {
        with_header(&response.header)
    };
    object.list("members", response.members.iter().map(member)).end()
}

fn health(health: &Health) -> String {
    Object::new()
        .raw("endpoint", string(&health.endpoint))
        .raw("health", health.trouble.is_none())
        .raw("took", string(&go::duration(health.took)))
        .field("error", &health.error())
        .end()
}

fn status(endpoint: &str, status: &StatusResponse) -> String {
    // Omit the fields that etcdctl does not print.
    let shown = StatusResponse { notes: Vec::new(), wear: None, ..status.clone() };
    of_endpoint(endpoint, "Status", of(&shown))
}

fn of_endpoint(endpoint: &str, name: &str, inner: String) -> String {
    Object::new().raw("Endpoint", string(endpoint)).raw(name, inner).end()
}
