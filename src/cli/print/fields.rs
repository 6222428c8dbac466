//! `fields`: one field a line, as Go prints it.

use super::{Answer, is_unreached, line, role_of, rows, simple::event_name};
use crate::{
    cli::go::{duration, quote},
    rpc::{KeyValue, ResponseHeader},
};

/// Returns false for those that etcdctl does not print as fields.
pub(super) fn print(answer: &Answer<'_>, out: &mut Vec<u8>) -> bool {
    match answer {
        Answer::Get(response) => {
            header(&response.header, out);
            response.kvs.iter().for_each(|kv| key_value("", kv, out));
            line!(out, "\"More\" : {}", response.more);
            line!(out, "\"Count\" : {}", response.count);
        }
        Answer::Put(response) => {
            header(&response.header, out);
            response.prev_kv.iter().for_each(|kv| key_value("Prev", kv, out));
        }
        Answer::Delete(response) => {
            header(&response.header, out);
            line!(out, "\"Deleted\" : {}", response.deleted);
            response.prev_kvs.iter().for_each(|kv| key_value("Prev", kv, out));
        }
        Answer::Txn(response) => {
            header(&response.header, out);
            line!(out, "\"Succeeded\" : {}", response.succeeded);
            for answer in response.responses.iter().filter_map(Answer::of_operation) {
                print(&answer, out);
            }
        }
        Answer::Watch(response) => {
            header(&response.header, out);
            for event in &response.events {
                line!(out, "\"Type\" : {}", event_name(event.kind));
                event.prev_kv.iter().for_each(|kv| key_value("Prev", kv, out));
                event.kv.iter().for_each(|kv| key_value("", kv, out));
            }
        }
        Answer::Grant(response) => {
            header(&response.header, out);
            lease(response.id, response.ttl, out);
        }
        Answer::Revoke(_, response) => header(&response.header, out),
        Answer::KeepAlive(response) => {
            header(&response.header, out);
            lease(response.id, response.ttl, out);
        }
        Answer::TimeToLive { response, .. } => {
            header(&response.header, out);
            lease(response.id, response.ttl, out);
            line!(out, "\"GrantedTTL\" : {}", response.granted_ttl);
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
                line!(out, "\"MemberID\" : {}", alarm.member_id);
                line!(out, "\"AlarmType\" : {}", alarm.alarm.name().unwrap_or("unknown"));
                line!(out, "");
            }
        }
        Answer::Members(response, known, positions) => {
            header(&response.header, out);
            for member in &response.members {
                line!(out, "\"ID\" : {}", member.id);
                line!(out, "\"Name\" : {}", quote(member.name.as_bytes()));
                for url in &member.peer_urls {
                    line!(out, "\"PeerURL\" : {}", quote(url.as_bytes()));
                }
                for url in &member.client_urls {
                    line!(out, "\"ClientURL\" : {}", quote(url.as_bytes()));
                }
                line!(out, "\"IsLearner\" : {}", member.is_learner);
                if is_unreached(known, member.id) {
                    line!(out, "\"Unreachable\" : true");
                }
                if !known.roles.is_empty() {
                    let role = role_of(&known.roles, member.id);
                    line!(out, "\"Since\" : {}", role.since);
                    line!(out, "\"Why\" : {}", quote(role.why.as_bytes()));
                }
                if let Some(position) = positions.iter().find(|position| position.id == member.id) {
                    line!(out, "\"Source\" : {}", position.source);
                    line!(out, "\"Behind\" : {}", position.behind);
                    line!(out, "\"Age\" : {}", position.age);
                }
                line!(out, "");
            }
        }
        Answer::Health(all) => {
            for health in *all {
                line!(out, "\"Endpoint\" : {}", quote(health.endpoint.as_bytes()));
                line!(out, "\"Health\" : {}", health.trouble.is_none());
                line!(out, "\"Took\" : {}", duration(health.took));
                line!(out, "\"Error\" : {}", health.error());
                line!(out, "");
            }
        }
        Answer::Status(all) => {
            for (endpoint, status) in *all {
                header(&status.header, out);
                line!(out, "\"Version\" : {}", quote(status.version.as_bytes()));
                line!(out, "\"DBSize\" : {}", status.db_size);
                line!(out, "\"Leader\" : {}", status.leader);
                line!(out, "\"IsLearner\" : {}", status.is_learner);
                line!(out, "\"RaftIndex\" : {}", status.raft_index);
                line!(out, "\"RaftTerm\" : {}", status.raft_term);
                line!(out, "\"RaftAppliedIndex\" : {}", status.raft_applied_index);
                line!(out, "\"Errors\" : [{}]", status.errors.join(" "));
                line!(out, "\"Endpoint\" : {}", quote(endpoint.as_bytes()));
                line!(out, "");
            }
        }
        Answer::Hashes(all) => {
            for (endpoint, response) in *all {
                header(&response.header, out);
                line!(out, "\"Endpoint\" : {}", quote(endpoint.as_bytes()));
                line!(out, "\"Hash\" : {}", response.hash);
                line!(out, "");
            }
        }
        Answer::Snapshot(found) => {
            line!(out, "\"Hash\" : {}", found.hash);
            line!(out, "\"Revision\" : {}", found.revision);
            line!(out, "\"Keys\" : {}", found.keys);
            line!(out, "\"Size\" : {}", found.bytes);
        }
        Answer::ClusterSettings(settings) => {
            header(&settings.header, out);
            for (name, value, _) in rows::settings(settings) {
                line!(out, "\"{}\" : {value}", name.replace(' ', ""));
            }
        }
        Answer::KeyRenewed(_, renewed) => {
            header(&renewed.header, out);
            line!(out, "\"Key\" : {:?}", renewed.key);
        }
        Answer::Invited(invited) => {
            header(&invited.header, out);
            line!(out, "\"URL\" : {:?}", invited.url);
            line!(out, "\"ID\" : {:?}", invited.id);
            line!(out, "\"TTL\" : {}", invited.ttl);
        }
        Answer::AccessMade(made) => {
            header(&made.header, out);
            line!(out, "\"URL\" : {:?}", made.url);
            line!(out, "\"TTL\" : {}", made.ttl);
            line!(out, "\"Page\" : {:?}", made.page);
        }
        Answer::Accesses(response) => {
            header(&response.header, out);
            for access in &response.accesses {
                line!(out, "\"Name\" : {:?}", access.name);
                line!(out, "\"ReadOnly\" : {}", access.read_only);
                line!(out, "\"Prefix\" : {:?}", String::from_utf8_lossy(&access.prefix));
                line!(out, "\"TTL\" : {}", access.ttl);
            }
        }
        Answer::Invites(response) => {
            header(&response.header, out);
            for invite in &response.invites {
                line!(out, "\"ID\" : {:?}", invite.id);
                line!(out, "\"Replica\" : {}", invite.replica);
                line!(out, "\"Uses\" : {}", invite.uses);
                line!(out, "\"Used\" : {}", invite.used);
                line!(out, "\"TTL\" : {}", invite.ttl);
            }
        }
        Answer::AuthChanged(_, response) => header(&response.header, out),
        Answer::Role(_, response) => {
            header(&response.header, out);
            for permission in &response.perm {
                line!(out, "\"PermType\" :  {}", permission.perm_type.name().unwrap_or("unknown"));
                line!(out, "\"Key\" : {}", quote(&permission.key));
                line!(out, "\"RangeEnd\" : {}", quote(&permission.range_end));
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
    line!(out, "\"ClusterID\" : {}", header.cluster_id);
    line!(out, "\"MemberID\" : {}", header.member_id);
    line!(out, "\"Revision\" : {}", header.revision);
    line!(out, "\"RaftTerm\" : {}", header.raft_term);
}

fn key_value(prefix: &str, kv: &KeyValue, out: &mut Vec<u8>) {
    line!(out, "\"{prefix}Key\" : {}", quote(&kv.key));
    line!(out, "\"{prefix}CreateRevision\" : {}", kv.create_revision);
    line!(out, "\"{prefix}ModRevision\" : {}", kv.mod_revision);
    line!(out, "\"{prefix}Version\" : {}", kv.version);
    line!(out, "\"{prefix}Value\" : {}", quote(&kv.value));
    line!(out, "\"{prefix}Lease\" : {}", kv.lease);
}

fn lease(id: i64, ttl: i64, out: &mut Vec<u8>) {
    line!(out, "\"ID\" : {id}");
    line!(out, "\"TTL\" : {ttl}");
}
