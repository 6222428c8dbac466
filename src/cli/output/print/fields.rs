//! The `fields` output format: one field per line, with values formatted as in Go.

use solder_client::rpc::{KeyValue, LeaseGrantResponse, LeaseKeepAliveResponse, ResponseHeader};

use super::simple::event_name;
use super::{Response, is_unreachable, line, role_of, rows};
use crate::go::{duration, quote};

/// Prints a line `"Name" : value` for each field.
macro_rules! fields {
    ($out:expr, $($name:ident: $value:expr),+) => {{ $(line!($out, "\"{}\" : {}", stringify!($name), $value);)+ }};
}

/// Returns false for responses that etcdctl cannot print in this format.
pub(super) fn print(printable: &Response<'_>, out: &mut Vec<u8>) -> bool {
    match printable {
        Response::Get(response) => {
            header(&response.header, out);
            response.kvs.iter().for_each(|kv| key_value("", kv, out));
            fields!(out, More: response.more, Count: response.count);
        }
        Response::Put(response) => {
            header(&response.header, out);
            response.prev_kv.iter().for_each(|kv| key_value("Prev", kv, out));
        }
        Response::Delete(response) => {
            header(&response.header, out);
            fields!(out, Deleted: response.deleted);
            response.prev_kvs.iter().for_each(|kv| key_value("Prev", kv, out));
        }
        Response::Txn(response) => {
            header(&response.header, out);
            fields!(out, Succeeded: response.succeeded);
            for printable in response.responses.iter().filter_map(Response::from_operation) {
                print(&printable, out);
            }
        }
        Response::Watch(response) => {
            header(&response.header, out);
            for event in &response.events {
                fields!(out, Type: event_name(event.kind));
                event.prev_kv.iter().for_each(|kv| key_value("Prev", kv, out));
                event.kv.iter().for_each(|kv| key_value("", kv, out));
            }
        }
        Response::Grant(LeaseGrantResponse { header: head, id, ttl, .. })
        | Response::KeepAlive(LeaseKeepAliveResponse { header: head, id, ttl }) => {
            header(head, out);
            fields!(out, ID: id, TTL: ttl);
        }
        Response::Revoke(_, response) => header(&response.header, out),
        Response::TimeToLive { response, .. } => {
            header(&response.header, out);
            fields!(out, ID: response.id, TTL: response.ttl);
            fields!(out, GrantedTTL: response.granted_ttl);
            response.keys.iter().for_each(|key| line!(out, "\"Key\" : {}", quote(key)));
        }
        Response::Leases(response) => {
            header(&response.header, out);
            response.leases.iter().for_each(|lease| line!(out, "\"ID\" : {}", lease.id));
        }
        Response::Alarms(response) => {
            // The response to disarming has no header.
            if response.header.is_some() {
                header(&response.header, out);
            }
            for alarm in &response.alarms {
                fields!(out, MemberID: alarm.member_id, AlarmType: alarm.alarm.name().unwrap_or("unknown"));
                line!(out, "");
            }
        }
        Response::Members(response, roles, positions) => {
            header(&response.header, out);
            for member in &response.members {
                fields!(out, ID: member.id, Name: quote(member.name.as_bytes()));
                member
                    .peer_urls
                    .iter()
                    .for_each(|url| fields!(out, PeerURL: quote(url.as_bytes())));
                member
                    .client_urls
                    .iter()
                    .for_each(|url| fields!(out, ClientURL: quote(url.as_bytes())));
                fields!(out, IsLearner: member.is_learner);
                if is_unreachable(roles, member.id) {
                    line!(out, "\"Unreachable\" : true");
                }
                if !roles.roles.is_empty() {
                    let role = role_of(&roles.roles, member.id);
                    fields!(out, Since: role.since, Why: quote(role.why.as_bytes()));
                }
                if let Some(position) = positions.iter().find(|position| position.id == member.id) {
                    fields!(out, Source: position.source, Behind: position.behind, Age: position.age);
                }
                line!(out, "");
            }
        }
        Response::EndpointHealth(all) => {
            for health in *all {
                fields!(out, Endpoint: quote(health.endpoint.as_bytes()), Health: health.failure.is_none());
                fields!(out, Took: duration(health.took), Error: health.error());
                line!(out, "");
            }
        }
        Response::Status(all) => {
            for (endpoint, status) in *all {
                header(&status.header, out);
                fields!(out, Version: quote(status.version.as_bytes()), DBSize: status.db_size);
                fields!(out, Leader: status.leader, IsLearner: status.is_learner);
                fields!(out, RaftIndex: status.raft_index, RaftTerm: status.raft_term);
                fields!(out, RaftAppliedIndex: status.raft_applied_index);
                line!(out, "\"Errors\" : [{}]", status.errors.join(" "));
                fields!(out, Endpoint: quote(endpoint.as_bytes()));
                line!(out, "");
            }
        }
        Response::Hashes(all) => {
            for (endpoint, response) in *all {
                header(&response.header, out);
                fields!(out, Endpoint: quote(endpoint.as_bytes()), Hash: response.hash);
                line!(out, "");
            }
        }
        Response::Snapshot(summary) => {
            fields!(out, Hash: summary.hash, Revision: summary.revision.0);
            fields!(out, Keys: summary.total_keys, Size: summary.total_size);
        }
        Response::ClusterSettings(settings) => {
            header(&settings.header, out);
            for (name, value, _) in rows::settings(settings) {
                line!(out, "\"{}\" : {value}", name.replace(' ', ""));
            }
        }
        Response::KeyRenewed(_, renewed) => {
            header(&renewed.header, out);
            fields!(out, Key: quote(renewed.key.as_bytes()));
        }
        Response::Invited(invited) => {
            header(&invited.header, out);
            fields!(out, URL: quote(invited.url.as_bytes()), ID: quote(invited.id.as_bytes()));
            fields!(out, TTL: invited.ttl);
        }
        Response::AccessCreated(created) => {
            header(&created.header, out);
            fields!(out, URL: quote(created.url.as_bytes()), TTL: created.ttl, Page: quote(created.page.as_bytes()));
        }
        Response::Accesses(response) => {
            header(&response.header, out);
            for access in &response.accesses {
                fields!(out, Name: quote(access.name.as_bytes()), ReadOnly: access.read_only);
                fields!(out, Prefix: quote(&access.prefix), TTL: access.ttl);
            }
        }
        Response::Invites(response) => {
            header(&response.header, out);
            for invite in &response.invites {
                fields!(out, ID: quote(invite.id.as_bytes()), Replica: invite.replica, Uses: invite.uses);
                fields!(out, Used: invite.used, TTL: invite.ttl);
            }
        }
        Response::AuthChanged(_, response) => header(&response.header, out),
        Response::Role(_, response) => {
            header(&response.header, out);
            for permission in &response.perm {
                line!(out, "\"PermType\" :  {}", permission.perm_type.name().unwrap_or("unknown"));
                fields!(out, Key: quote(&permission.key), RangeEnd: quote(&permission.range_end));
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

fn header(header: &Option<ResponseHeader>, out: &mut Vec<u8>) {
    let header = header.clone().unwrap_or_default();
    fields!(out, ClusterID: header.cluster_id, MemberID: header.member_id, Revision: header.revision);
    fields!(out, RaftTerm: header.raft_term);
}

fn key_value(prefix: &str, kv: &KeyValue, out: &mut Vec<u8>) {
    line!(out, "\"{prefix}Key\" : {}", quote(&kv.key));
    line!(out, "\"{prefix}CreateRevision\" : {}", kv.create_revision);
    line!(out, "\"{prefix}ModRevision\" : {}", kv.mod_revision);
    line!(out, "\"{prefix}Version\" : {}", kv.version);
    line!(out, "\"{prefix}Value\" : {}", quote(&kv.value));
    line!(out, "\"{prefix}Lease\" : {}", kv.lease);
}
