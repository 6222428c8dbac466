//! The `fields` output format: one field per line, with values formatted as in Go.

use std::fmt::Display;

use solder_client::rpc::{
    KeyValue, LeaseGrantResponse, LeaseKeepAliveResponse, Member, ResponseHeader, StatusResponse,
};

use super::simple::event_name;
use super::{MemberListing, Response, line, rows};
use crate::go::{duration, quote};

/// Returns false for responses that etcdctl cannot print in this format.
pub(super) fn print(printable: &Response<'_>, out: &mut Vec<u8>) -> bool {
    match printable {
        Response::Get(response) => {
            header(&response.header, out);
            for kv in &response.kvs {
                key_value("", kv, out);
            }
            field(out, "More", response.more);
            field(out, "Count", response.count);
        }
        Response::Put(response) => {
            header(&response.header, out);
            if let Some(kv) = &response.prev_kv {
                key_value("Prev", kv, out);
            }
        }
        Response::Delete(response) => {
            header(&response.header, out);
            field(out, "Deleted", response.deleted);
            for kv in &response.prev_kvs {
                key_value("Prev", kv, out);
            }
        }
        Response::Txn(response) => {
            header(&response.header, out);
            field(out, "Succeeded", response.succeeded);
            for printable in response.responses.iter().filter_map(Response::from_operation) {
                print(&printable, out);
            }
        }
        Response::Watch(response) => {
            header(&response.header, out);
            for event in &response.events {
                field(out, "Type", event_name(event.kind));
                if let Some(kv) = &event.prev_kv {
                    key_value("Prev", kv, out);
                }
                if let Some(kv) = &event.kv {
                    key_value("", kv, out);
                }
            }
        }
        Response::Grant(LeaseGrantResponse { header: head, id, ttl, .. })
        | Response::KeepAlive(LeaseKeepAliveResponse { header: head, id, ttl }) => {
            header(head, out);
            field(out, "ID", id);
            field(out, "TTL", ttl);
        }
        Response::Revoke(_, response) => header(&response.header, out),
        Response::TimeToLive { response, .. } => {
            header(&response.header, out);
            field(out, "ID", response.id);
            field(out, "TTL", response.ttl);
            field(out, "GrantedTTL", response.granted_ttl);
            for key in &response.keys {
                field(out, "Key", quote(key));
            }
        }
        Response::Leases(response) => {
            header(&response.header, out);
            for lease in &response.leases {
                field(out, "ID", lease.id);
            }
        }
        Response::Alarms(response) => {
            // The response to disarming has no header.
            if response.header.is_some() {
                header(&response.header, out);
            }
            for alarm in &response.alarms {
                field(out, "MemberID", alarm.member_id);
                field(out, "AlarmType", alarm.alarm.name().unwrap_or("unknown"));
                line!(out, "");
            }
        }
        Response::Members(listing) => {
            header(&listing.list.header, out);
            for listed in &listing.list.members {
                member(listed, listing, out);
            }
        }
        Response::EndpointHealth(all) => {
            for health in *all {
                field(out, "Endpoint", quote(health.endpoint.as_bytes()));
                field(out, "Health", health.failure.is_none());
                field(out, "Took", duration(health.took));
                field(out, "Error", health.error());
                line!(out, "");
            }
        }
        Response::Status(all) => {
            for (endpoint, status) in *all {
                endpoint_status(endpoint, status, out);
            }
        }
        Response::Hashes(all) => {
            for (endpoint, response) in *all {
                header(&response.header, out);
                field(out, "Endpoint", quote(endpoint.as_bytes()));
                field(out, "Hash", response.hash);
                line!(out, "");
            }
        }
        Response::Snapshot(summary) => {
            field(out, "Hash", summary.hash);
            field(out, "Revision", summary.revision.0);
            field(out, "Keys", summary.total_keys);
            field(out, "Size", summary.total_size);
        }
        Response::ClusterSettings(settings) => {
            header(&settings.header, out);
            for setting in rows::settings(settings) {
                field(out, setting.name.replace(' ', ""), setting.value);
            }
        }
        Response::KeyRenewed(_, renewed) => {
            header(&renewed.header, out);
            field(out, "Key", quote(renewed.key.as_bytes()));
        }
        Response::Invited(invited) => {
            header(&invited.header, out);
            field(out, "URL", quote(invited.url.as_bytes()));
            field(out, "ID", quote(invited.id.as_bytes()));
            field(out, "TTL", invited.ttl);
        }
        Response::AccessTokenCreated(created) => {
            header(&created.header, out);
            field(out, "URL", quote(created.url.as_bytes()));
            field(out, "TTL", created.ttl);
            field(out, "Page", quote(created.page.as_bytes()));
        }
        Response::AccessTokens(response) => {
            header(&response.header, out);
            for token in &response.accesses {
                field(out, "Name", quote(token.name.as_bytes()));
                field(out, "ReadOnly", token.read_only);
                field(out, "Prefix", quote(&token.prefix));
                field(out, "TTL", token.ttl);
                for prefix in &token.write_prefixes {
                    field(out, "WritePrefix", quote(prefix.as_bytes()));
                }
                for prefix in &token.read_prefixes {
                    field(out, "ReadPrefix", quote(prefix.as_bytes()));
                }
                field(out, "SwitchDevices", token.switch_devices);
            }
        }
        Response::Invites(response) => {
            header(&response.header, out);
            for invite in &response.invites {
                field(out, "ID", quote(invite.id.as_bytes()));
                field(out, "Replica", invite.replica);
                field(out, "Uses", invite.uses);
                field(out, "Used", invite.used);
                field(out, "TTL", invite.ttl);
            }
        }
        Response::AuthChanged(_, response) => header(&response.header, out),
        Response::Role(_, response) => {
            header(&response.header, out);
            for permission in &response.perm {
                // etcdctl prints two spaces here.
                line!(out, "\"PermType\" :  {}", permission.perm_type.name().unwrap_or("unknown"));
                field(out, "Key", quote(&permission.key));
                field(out, "RangeEnd", quote(&permission.range_end));
            }
        }
        Response::AuthStatus(_)
        | Response::Users(_)
        | Response::User(..)
        | Response::Roles(_)
        | Response::LeaderMoved { .. }
        | Response::MemberChanged { .. } => return false,
    }
    true
}

fn field(out: &mut Vec<u8>, name: impl Display, value: impl Display) {
    line!(out, "\"{name}\" : {value}");
}

fn member(member: &Member, listing: &MemberListing, out: &mut Vec<u8>) {
    field(out, "ID", member.id);
    field(out, "Name", quote(member.name.as_bytes()));
    for url in &member.peer_urls {
        field(out, "PeerURL", quote(url.as_bytes()));
    }
    for url in &member.client_urls {
        field(out, "ClientURL", quote(url.as_bytes()));
    }
    field(out, "IsLearner", member.is_learner);

    // etcdctl does not have the remaining fields.
    if listing.is_unreachable(member.id) {
        field(out, "Unreachable", true);
    }
    if listing.has_roles() {
        let role = listing.role(member.id);
        field(out, "Since", role.since);
        field(out, "Why", quote(role.why.as_bytes()));
    }
    if let Some(position) = listing.position(member.id) {
        field(out, "Source", position.source);
        field(out, "Behind", position.behind);
        field(out, "Age", position.age);
    }
    line!(out, "");
}

fn endpoint_status(endpoint: &str, status: &StatusResponse, out: &mut Vec<u8>) {
    header(&status.header, out);
    field(out, "Version", quote(status.version.as_bytes()));
    field(out, "DBSize", status.db_size);
    field(out, "Leader", status.leader);
    field(out, "IsLearner", status.is_learner);
    field(out, "RaftIndex", status.raft_index);
    field(out, "RaftTerm", status.raft_term);
    field(out, "RaftAppliedIndex", status.raft_applied_index);
    field(out, "Errors", format_args!("[{}]", status.errors.join(" ")));
    field(out, "Endpoint", quote(endpoint.as_bytes()));
    line!(out, "");
}

fn header(header: &Option<ResponseHeader>, out: &mut Vec<u8>) {
    let header = header.clone().unwrap_or_default();
    field(out, "ClusterID", header.cluster_id);
    field(out, "MemberID", header.member_id);
    field(out, "Revision", header.revision);
    field(out, "RaftTerm", header.raft_term);
}

fn key_value(prefix: &str, kv: &KeyValue, out: &mut Vec<u8>) {
    line!(out, "\"{prefix}Key\" : {}", quote(&kv.key));
    line!(out, "\"{prefix}CreateRevision\" : {}", kv.create_revision);
    line!(out, "\"{prefix}ModRevision\" : {}", kv.mod_revision);
    line!(out, "\"{prefix}Version\" : {}", kv.version);
    line!(out, "\"{prefix}Value\" : {}", quote(&kv.value));
    line!(out, "\"{prefix}Lease\" : {}", kv.lease);
}
