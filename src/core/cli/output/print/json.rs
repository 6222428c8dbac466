//! The `json` output format, which matches how Go's `encoding/json` writes etcd's structs. Unlike
//! in the JSON gateway, all integers and enums are JSON numbers, and some responses have their
//! header fields at the top level.

use solder_client::rpc::{
    self, AccessStatus, Form, HashKVResponse, InviteStatus, LeaseTimeToLiveResponse, Member,
    ResponseHeader, ResponseOp, StatusResponse, TxnResponse, Value, WatchResponse,
};

use super::{EndpointHealth, MemberListing, Response, Style};
use crate::go;

pub(super) fn text(printable: &Response<'_>, style: &Style) -> String {
    match printable {
        Response::Get(response) => encode(*response),
        Response::Put(response) => encode(*response),
        Response::Delete(response) => encode(*response),
        Response::Txn(response) => txn(response),
        Response::Watch(response) => watch(response),
        Response::Grant(response) => flattened_header(&response.header)
            .raw("ID", response.id)
            .raw("TTL", response.ttl)
            .raw("Error", string(&response.error))
            .end(),
        Response::Revoke(_, response) => encode(*response),
        Response::KeepAlive(response) => {
            flattened_header(&response.header).raw("ID", response.id).raw("TTL", response.ttl).end()
        }
        Response::TimeToLive { response, .. } => time_to_live(response),
        Response::Leases(response) => {
            let leases =
                response.leases.iter().map(|lease| ObjectWriter::new().raw("id", lease.id).end());
            flattened_header(&response.header).raw("leases", array(leases)).end()
        }
        Response::Alarms(response) => encode(*response),
        Response::MemberChanged { added, header, members, .. } => {
            with_header(header).field("member", &added.cloned()).field("members", *members).end()
        }
        Response::ClusterSettings(settings) => encode(*settings),
        Response::KeyRenewed(_, renewed) => encode(*renewed),
        Response::Invited(invited) => with_header(&invited.header)
            .field("url", &invited.url)
            .field("id", &invited.id)
            .raw("TTL", invited.ttl)
            .end(),
        Response::AccessTokenCreated(created) => with_header(&created.header)
            .field("url", &created.url)
            .raw("TTL", created.ttl)
            .field("page", &created.page)
            .raw("changed", true)
            .end(),
        Response::AccessTokens(response) => {
            let tokens = response.accesses.iter().map(access_token);
            with_header(&response.header).list("accesses", tokens).end()
        }
        Response::Invites(response) => {
            let invitations = response.invites.iter().map(invitation);
            with_header(&response.header).list("invites", invitations).end()
        }
        Response::Members(listing) => members(listing, style.hex),
        Response::EndpointHealth(all) => array(all.iter().map(health)),
        Response::Status(all) => {
            array(all.iter().map(|(endpoint, response)| status(endpoint, response)))
        }
        Response::Hashes(all) => {
            array(all.iter().map(|(endpoint, response)| hash(endpoint, response)))
        }
        Response::Snapshot(summary) => ObjectWriter::new()
            .raw("hash", summary.hash)
            .raw("revision", summary.revision.0)
            .raw("totalKey", summary.total_keys)
            .raw("totalSize", summary.total_size)
            .end(),
        Response::AuthStatus(response) => encode(*response),
        Response::Users(response) => encode(*response),
        Response::User(_, response) => encode(*response),
        Response::Roles(response) => encode(*response),
        Response::Role(_, response) => encode(*response),
        Response::AuthChanged(_, response) => encode(*response),
        Response::LeaderMoved { .. } => ObjectWriter::new().end(),
    }
}

/// Appends the field `changed` to an object. The other fields keep etcdctl's order.
pub(super) fn with_changed(mut object: String, changed: bool) -> String {
    assert_eq!(object.pop(), Some('}'), "the response to a change is an object");
    ObjectWriter(object).raw("changed", changed).end()
}

/// Encodes messages as Go encodes protobuf structs: 64-bit integers and enums are JSON numbers.
struct GoFormat;

impl Form for GoFormat {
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

fn encode(message: &impl Value) -> String {
    String::from_utf8(rpc::encode_as::<GoFormat>(message)).expect("JSON is text")
}

/// An object that is being written.
struct ObjectWriter(String);

impl ObjectWriter {
    fn new() -> ObjectWriter {
        ObjectWriter("{".into())
    }

    /// Adds a field even if it is zero. `value` must already be JSON.
    fn raw(mut self, name: &str, value: impl ToString) -> ObjectWriter {
        let comma = if self.0.len() > 1 { "," } else { "" };
        self.0 += &format!("{comma}\"{name}\":{}", value.to_string());
        self
    }

    /// Adds a field unless it is zero or empty.
    fn field(self, name: &str, value: &impl Value) -> ObjectWriter {
        if value.is_absent() { self } else { self.raw(name, encode(value)) }
    }

    /// Adds a list unless it is empty. The items must already be JSON.
    fn list(self, name: &str, items: impl ExactSizeIterator<Item = String>) -> ObjectWriter {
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
    let mut json = serde_json::to_string(text).expect("a string serializes to JSON");
    for special in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        json = json.replace(special, &format!("\\u{:04x}", u32::from(special)));
    }
    json
}

fn with_header(header: &Option<ResponseHeader>) -> ObjectWriter {
    ObjectWriter::new().field("header", header)
}

/// Starts an object with the fields of the header.
fn flattened_header(header: &Option<ResponseHeader>) -> ObjectWriter {
    let object = encode(&header.clone().unwrap_or_default());
    ObjectWriter(object.trim_end_matches('}').to_owned())
}

fn txn(response: &TxnResponse) -> String {
    with_header(&response.header)
        .field("succeeded", &response.succeeded)
        .list("responses", response.responses.iter().map(operation))
        .end()
}

fn operation(operation: &ResponseOp) -> String {
    let (name, json) = match operation {
        ResponseOp::Range(response) => ("response_range", encode(response)),
        ResponseOp::Put(response) => ("response_put", encode(response)),
        ResponseOp::DeleteRange(response) => ("response_delete_range", encode(response)),
        ResponseOp::Txn(response) => ("response_txn", txn(response)),
        ResponseOp::None => return ObjectWriter::new().raw("Response", "null").end(),
    };

    ObjectWriter::new().raw("Response", ObjectWriter::new().raw(name, json).end()).end()
}

fn watch(response: &WatchResponse) -> String {
    // A watch that is both created and canceled was rejected. etcd's client then synthesizes the
    // response, with an empty header and no events.
    let is_rejected = response.created && response.canceled;
    let header = response.header.clone().filter(|_| !is_rejected).unwrap_or_default();
    let events = if is_rejected { "null".into() } else { encode(&response.events) };

    ObjectWriter::new()
        .raw("Header", encode(&header))
        .raw("Events", events)
        .raw("CompactRevision", response.compact_revision)
        .raw("Canceled", response.canceled)
        .raw("Created", response.created && !is_rejected)
        .end()
}

fn time_to_live(response: &LeaseTimeToLiveResponse) -> String {
    let keys = if response.keys.is_empty() { "null".into() } else { encode(&response.keys) };
    flattened_header(&response.header)
        .raw("id", response.id)
        .raw("ttl", response.ttl)
        .raw("granted-ttl", response.granted_ttl)
        .raw("keys", keys)
        .end()
}

fn access_token(token: &AccessStatus) -> String {
    ObjectWriter::new()
        .field("name", &token.name)
        .raw("readOnly", token.read_only)
        .field("prefix", &token.prefix)
        .raw("TTL", token.ttl)
        .raw("writePrefixes", array(token.write_prefixes.iter().map(|prefix| string(prefix))))
        .raw("readPrefixes", array(token.read_prefixes.iter().map(|prefix| string(prefix))))
        .raw("switchDevices", token.switch_devices)
        .end()
}

fn invitation(invite: &InviteStatus) -> String {
    ObjectWriter::new()
        .field("id", &invite.id)
        .raw("replica", invite.replica)
        .raw("uses", invite.uses)
        .raw("used", invite.used)
        .raw("TTL", invite.ttl)
        .end()
}

/// With `--hex`, member IDs are hexadecimal. If there is no Solder-specific data to print
/// (`is_plain`), `--hex` also matches etcdctl in two more ways: the header IDs are hexadecimal, and
/// `clientURLs` is spelled `clientURLS`.
fn members(listing: &MemberListing, hex: bool) -> String {
    let response = &listing.list;
    if listing.is_plain() && !hex {
        // etcdctl does not print the boards' keys.
        let mut shown = response.clone();
        for member in &mut shown.members {
            member.https_key.clear();
        }
        return encode(&shown);
    }

    let object = if listing.is_plain() {
        let given = response.header.clone().unwrap_or_default();
        let header = ObjectWriter::new()
            .raw("cluster_id", id(given.cluster_id, hex))
            .raw("member_id", id(given.member_id, hex))
            .field("revision", &given.revision)
            .field("raft_term", &given.raft_term);
        ObjectWriter::new().raw("header", header.end())
    } else {
        with_header(&response.header)
    };

    let members = response.members.iter().map(|listed| member(listed, listing, hex));
    object.list("members", members).end()
}

fn member(member: &Member, listing: &MemberListing, hex: bool) -> String {
    let role = listing.role(member.id);
    let client_urls_name = if listing.is_plain() { "clientURLS" } else { "clientURLs" };
    let mut object = ObjectWriter::new()
        .raw("ID", id(member.id, hex))
        .field("name", &member.name)
        .field("peerURLs", &member.peer_urls)
        .field(client_urls_name, &member.client_urls)
        .field("isLearner", &member.is_learner)
        .field("unreachable", &listing.is_unreachable(member.id))
        .field("since", &role.since)
        .field("why", &role.why);

    if let Some(position) = listing.position(member.id) {
        object = object
            .raw("source", id(position.source, hex))
            .raw("behind", position.behind)
            .raw("age", position.age);
    }
    object.end()
}

fn id(id: u64, hex: bool) -> String {
    if hex { string(&format!("{id:x}")) } else { id.to_string() }
}

fn health(health: &EndpointHealth) -> String {
    ObjectWriter::new()
        .raw("endpoint", string(&health.endpoint))
        .raw("health", health.failure.is_none())
        .raw("took", string(&go::duration(health.took)))
        .field("error", &health.error())
        .end()
}

/// Omits the fields that etcdctl does not print.
fn status(endpoint: &str, status: &StatusResponse) -> String {
    let shown = StatusResponse {
        storage_version: String::new(),
        db_size_quota: 0,
        downgrade_info: None,
        wear: None,
        ..status.clone()
    };
    with_endpoint(endpoint, "Status", encode(&shown))
}

/// Omits the field that etcdctl does not print.
fn hash(endpoint: &str, hash: &HashKVResponse) -> String {
    let shown = HashKVResponse { hash_revision: 0, ..hash.clone() };
    with_endpoint(endpoint, "HashKV", encode(&shown))
}

fn with_endpoint(endpoint: &str, name: &str, inner: String) -> String {
    ObjectWriter::new().raw("Endpoint", string(endpoint)).raw(name, inner).end()
}
