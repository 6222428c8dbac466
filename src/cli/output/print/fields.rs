//! The `fields` output format: one field per line, with values formatted as in Go.

use solder_client::rpc::{KeyValue, LeaseGrantResponse, LeaseKeepAliveResponse, ResponseHeader};

use super::{Answer, is_unreached, line, role_of, rows, simple::event_name};
use crate::go::{duration, quote};

/// Prints a line `"Name" : value` for each field.
macro_rules! fields {
    ($out:expr, $($name:ident: $value:expr),+) => {{ $(line!($out, "\"{}\" : {}", stringify!($name), $value);)+ }};
}

/// Returns false for responses that etcdctl cannot print in this format.
pub(super) fn print(answer: &Answer<'_>, out: &mut Vec<u8>) -> bool {
    match answer {
        Answer::Get(response) => {
            header(&response.header, out);
            response.kvs.iter().for_each(|kv| key_value("", kv, out));
            fields!(out, More: response.more, Count: response.count);
        }
        Answer::Put(response) => {
            header(&response.header, out);
            response.prev_kv.iter().for_each(|kv| key_value("Prev", kv, out));
        }
        Answer::Delete(response) => {
            header(&response.header, out);
            fields!(out, Deleted: response.deleted);
            response.prev_kvs.iter().for_each(|kv| key_value("Prev", kv, out));
        }
        Answer::Txn(response) => {
            header(&response.header, out);
            fields!(out, Succeeded: response.succeeded);
            for answer in response.responses.iter().filter_map(Answer::of_operation) {
                print(&answer, out);
            }
        }
        Answer::Watch(response) => {
            header(&response.header, out);
            for event in &response.events {
                fields!(out, Type: event_name(event.kind));
                event.prev_kv.iter().for_each(|kv| key_value("Prev", kv, out));
                event.kv.iter().for_each(|kv| key_value("", kv, out));
            }
        }
        Answer::Grant(LeaseGrantResponse { header: head, id, ttl, .. })
        | Answer::KeepAlive(LeaseKeepAliveResponse { header: head, id, ttl }) => {
            header(head, out);
            fields!(out, ID: id, TTL: ttl);
        }
        Answer::Revoke(_, response) => header(&response.header, out),
        Answer::TimeToLive { response, .. } => {
            header(&response.header, out);
            fields!(out, ID: response.id, TTL: response.ttl);
            fields!(out, GrantedTTL: response.granted_ttl);
            response.keys.iter().for_each(|key| line!(out, "\"Key\" : {}", quote(key)));
        }
        Answer::Leases(response) => {
            header(&response.header, out);
            response.leases.iter().for_each(|lease| line!(out, "\"ID\" : {}", lease.id));
        }
        Answer::Alarms(response) => {
            // The response to disarming has no header.
            if response.header.is_some() {
                header(&response.header, out);
            }
            for alarm in &response.alarms {
                fields!(out, MemberID: alarm.member_id, AlarmType: alarm.alarm.name().unwrap_or("unknown"));
                line!(out, "");
            }
        }
        Answer::Members(response, known, positions) => {
            header(&response.header, out);
            for member in &response.members {
                fields!(out, ID: member.id, Name: quote(member.name.as_bytes()));
                member.peer_urls.iter().for_each(|url| fields!(out, PeerURL: quote(url.as_bytes())));
                member.client_urls.iter().for_each(|url| fields!(out, ClientURL: quote(url.as_bytes())));
                fields!(out, IsLearner: member.is_learner);
                if is_unreached(known, member.id) {
                    line!(out, "\"Unreachable\" : true");
                }
                if !known.roles.is_empty() {
                    let role = role_of(&known.roles, member.id);
                    fields!(out, Since: role.since, Why: quote(role.why.as_bytes()));
                }
                if let Some(position) = positions.iter().find(|position| position.id == member.id) {
                    fields!(out, Source: position.source, Behind: position.behind, Age: position.age);
                }
                line!(out, "");
            }
        }
        Answer::Health(all) => {
            for health in *all {
                fields!(out, Endpoint: quote(health.endpoint.as_bytes()), Health: health.trouble.is_none());
                fields!(out, Took: duration(health.took), Error: health.error());
                line!(out, "");
            }
        }
        Answer::Status(all) => {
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
        Answer::Hashes(all) => {
            for (endpoint, response) in *all {
                header(&response.header, out);
                fields!(out, Endpoint: quote(endpoint.as_bytes()), Hash: response.hash);
                line!(out, "");
            }
        }
        Answer::Snapshot(found) => {
            fields!(out, Hash: found.hash, Revision: found.revision.0);
            fields!(out, Keys: found.total_keys, Size: found.total_size);
        }
        Answer::ClusterSettings(settings) => {
            header(&settings.header, out);
            for (name, value, _) in rows::settings(settings) {
                line!(out, "\"{}\" : {value}", name.replace(' ', ""));
            }
        }
        Answer::KeyRenewed(_, renewed) => {
            header(&renewed.header, out);
            fields!(out, Key: quote(renewed.key.as_bytes()));
        }
        Answer::Invited(invited) => {
            header(&invited.header, out);
            fields!(out, URL: quote(invited.url.as_bytes()), ID: quote(invited.id.as_bytes()));
            fields!(out, TTL: invited.ttl);
        }
        Answer::AccessMade(made) => {
            header(&made.header, out);
            fields!(out, URL: quote(made.url.as_bytes()), TTL: made.ttl, Page: quote(made.page.as_bytes()));
        }
        Answer::Accesses(response) => {
            header(&response.header, out);
            for access in &response.accesses {
                fields!(out, Name: quote(access.name.as_bytes()), ReadOnly: access.read_only);
                fields!(out, Prefix: quote(&access.prefix), TTL: access.ttl);
            }
        }
        Answer::Invites(response) => {
            header(&response.header, out);
            for invite in &response.invites {
                fields!(out, ID: quote(invite.id.as_bytes()), Replica: invite.replica, Uses: invite.uses);
                fields!(out, Used: invite.used, TTL: invite.ttl);
            }
        }
        Answer::AuthChanged(_, response) => header(&response.header, out),
        Answer::Role(_, response) => {
            header(&response.header, out);
            for permission in &response.perm {
                line!(out, "\"PermType\" :  {}", permission.perm_type.name().unwrap_or("unknown"));
                fields!(out, Key: quote(&permission.key), RangeEnd: quote(&permission.range_end));
            }
        }
        Answer::AuthStatus(_)
        | Answer::Users(_)
        | Answer::User(..)
        | Answer::Roles(_)
        | Answer::LeaderMoved { .. }
        | Answer::MemberChanged { .. } => return false,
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
