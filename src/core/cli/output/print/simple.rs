//! The default `simple` output format: plain text, with each key and value on its own line.

use solder_base::types::KeyRange;
use solder_client::rpc::{
    AlarmMember, AuthRoleListResponse, AuthUserListResponse, EventType, KeyValue,
    LeaseTimeToLiveResponse, Permission, PermissionType,
};

use super::{Response, Style, line, rows};
use crate::go;

/// Appends the response to `out`. Returns false if it cannot be printed in this format.
pub(super) fn print(printable: &Response<'_>, style: &Style, out: &mut Vec<u8>) -> bool {
    match printable {
        Response::Get(response) => {
            for kv in &response.kvs {
                key_value(kv, style, out);
            }
        }
        Response::Put(response) => {
            line!(out, "OK");
            if let Some(kv) = &response.prev_kv {
                key_value(kv, style, out);
            }
        }
        Response::Delete(response) => {
            line!(out, "{}", response.deleted);
            for kv in &response.prev_kvs {
                key_value(kv, style, out);
            }
        }
        Response::Txn(response) => {
            line!(out, "{}", if response.succeeded { "SUCCESS" } else { "FAILURE" });
            for operation in &response.responses {
                line!(out, "");
                if let Some(printable) = Response::from_operation(operation) {
                    print(&printable, style, out);
                }
            }
        }
        Response::Watch(response) => {
            for event in &response.events {
                line!(out, "{}", event_name(event.kind));
                if let Some(kv) = &event.prev_kv {
                    key_value(kv, style, out);
                }
                if let Some(kv) = &event.kv {
                    key_value(kv, style, out);
                }
            }
        }
        Response::Grant(response) => {
            line!(out, "lease {:016x} granted with TTL({}s)", response.id, response.ttl);
        }
        Response::Revoke(id, _) => line!(out, "lease {id:016x} revoked"),
        Response::KeepAlive(response) => {
            line!(out, "lease {:016x} keepalived with TTL({})", response.id, response.ttl);
        }
        Response::TimeToLive { response, keys } => time_to_live(response, *keys, out),
        Response::Leases(response) => {
            line!(out, "found {} leases", response.leases.len());
            for lease in &response.leases {
                line!(out, "{:016x}", lease.id);
            }
        }
        Response::Alarms(response) => {
            for alarm in &response.alarms {
                line!(out, "{}", alarm_text(alarm));
            }
        }
        Response::LeaderMoved { from, to } => {
            line!(out, "Leadership transferred from {from:x} to {to:x}")
        }
        Response::MemberChanged { id, done, header, .. } => {
            let cluster = header.as_ref().map_or(0, |header| header.cluster_id);
            line!(out, "Member {id:16x} {done} cluster {cluster:16x}");
        }
        Response::EndpointHealth(all) => {
            for health in all.iter().filter(|health| health.failure.is_none()) {
                let took = go::duration(health.took);
                line!(
                    out,
                    "{} is healthy: successfully committed proposal: took = {took}",
                    health.endpoint
                );
            }
        }
        Response::ClusterSettings(settings) => {
            for setting in rows::settings(settings) {
                let flag = setting.name.to_lowercase().replace(' ', "-");
                line!(out, "{flag} {}", setting.text);
            }
        }
        Response::KeyRenewed(id, renewed) => {
            line!(out, "Member {id:16x} has a new key: SHA-256 {}", renewed.key);
        }
        Response::Invited(invited) => line!(out, "{}", invited.url),
        Response::AccessTokenCreated(created) => line!(out, "{}", created.url),
        Response::AuthStatus(response) => {
            line!(out, "Authentication Status: {}", response.enabled);
            line!(out, "AuthRevision: {}", response.auth_revision);
        }
        Response::Users(AuthUserListResponse { users: names, .. })
        | Response::Roles(AuthRoleListResponse { roles: names, .. }) => {
            for name in names {
                line!(out, "{name}");
            }
        }
        Response::User(name, response) => {
            let roles: String = response.roles.iter().map(|role| format!(" {role}")).collect();
            line!(out, "User: {name}");
            line!(out, "Roles:{roles}");
        }
        Response::Role(name, response) => role(name, &response.perm, out),
        Response::AuthChanged(line, _) => line!(out, "{line}"),
        Response::AccessTokens(_)
        | Response::Invites(_)
        | Response::Members(..)
        | Response::Status(_)
        | Response::Hashes(_)
        | Response::Snapshot(_) => {
            let Some(table) = rows::rows(printable) else { return false };
            for row in &table.rows {
                line!(out, "{}", row.join(", "));
            }
        }
    }
    true
}

fn time_to_live(response: &LeaseTimeToLiveResponse, keys: bool, out: &mut Vec<u8>) {
    let LeaseTimeToLiveResponse { id, granted_ttl, ttl, .. } = *response;
    if granted_ttl == 0 && ttl == -1 {
        line!(out, "lease {id:016x} already expired");
        return;
    }

    let summary = format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)");
    out.extend(summary.as_bytes());
    if keys {
        let keys: Vec<&[u8]> = response.keys.iter().map(|key| &key[..]).collect();
        out.extend(b", attached keys([");
        out.extend(keys.join(&b' '));
        out.extend(b"])");
    }
    out.push(b'\n');
}

fn key_value(kv: &KeyValue, style: &Style, out: &mut Vec<u8>) {
    if !style.value_only {
        out.extend(style.line(&kv.key));
    }
    out.extend(style.line(&kv.value));
}

fn role(name: &str, permissions: &[Permission], out: &mut Vec<u8>) {
    line!(out, "Role {name}");

    for (title, kind) in [("Read", PermissionType::Read), ("Write", PermissionType::Write)] {
        line!(out, "KV {title}:");
        let listed = [kind, PermissionType::ReadWrite];
        for permission in permissions.iter().filter(|it| listed.contains(&it.perm_type)) {
            line!(out, "\t{}", range(permission));
        }
    }
}

fn range(permission: &Permission) -> String {
    let key = String::from_utf8_lossy(&permission.key);
    let end = String::from_utf8_lossy(&permission.range_end);
    let is_prefix = KeyRange::prefix(&permission.key).range_end == permission.range_end;
    let prefix = if is_prefix { format!(" (prefix {key})") } else { String::new() };

    match &*end {
        "" => key.into_owned(),
        "\0" => format!("[{key}, <open ended>"),
        end => format!("[{key}, {end}){prefix}"),
    }
}

pub(super) fn event_name(kind: EventType) -> String {
    match kind {
        EventType::Unknown(number) => number.to_string(),
        kind => kind.name().unwrap_or_default().to_string(),
    }
}

/// Formats an alarm in protobuf's text format, including the trailing space.
fn alarm_text(member: &AlarmMember) -> String {
    let id = if member.member_id == 0 {
        String::new()
    } else {
        format!("memberID:{} ", member.member_id)
    };

    match member.alarm.name() {
        Some("NONE") => id,
        Some(name) => format!("{id}alarm:{name} "),
        None => format!("{id}alarm:{:?} ", member.alarm),
    }
}
