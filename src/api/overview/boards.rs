//! The boards of the cluster, in the words of `solder member list` and `solder endpoint status`.
//!
//! Each board knows its own disk, version and troubles; this one asks the others for theirs (`others`).

use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Api, others::Unknown};
use crate::{
    api::monitoring::{Wear, words},
    autopilot::Contact,
    logging,
    member::{MemberInfo, MemberRole, Status},
    signal::within,
    types::{Error, KeyRange, NodeId, notes},
};

/// The leader may just be lost: then the page shows what this board itself sees.
const ROLES_WITHIN: Duration = Duration::from_secs(1);

/// `solder demo` cuts off the board whose name is the value.
const DEMO: &str = "demo/cut-off";

/// What is known of all boards at one moment, as JSON.
#[derive(Default, PartialEq, Eq)]
pub(in crate::api) struct Seen {
    /// By their ids.
    pub(in crate::api) boards: BTreeMap<String, String>,
    pub(in crate::api) cluster: String,
}

/// Pages that are open at the same time share one look. It is forgotten with the last of them.
#[derive(Default)]
pub(super) struct Look(RefCell<Option<(Instant, Weak<Seen>)>>);

impl Look {
    const SHARED_FOR: Duration = Duration::from_secs(1);

    fn recent(&self) -> Option<Rc<Seen>> {
        let look = self.0.borrow();
        let (at, seen) = look.as_ref()?;
        seen.upgrade().filter(|_| at.elapsed() < Look::SHARED_FOR)
    }
}

/// What this board tells of itself.
pub(super) async fn own(api: &Api) -> Result<Value, Error> {
    let status = api.member.status().await?;
    let (cluster, notes): (Vec<&String>, Vec<&String>) =
        status.notes.iter().partition(|note| is_of_cluster(note));
    let wear = api.wear.wear();
    Ok(json!({
        "id": api.member.id().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "disk": disk(api, &status),
        "written": wear.as_ref().map(Wear::written),
        "card": wear.as_ref().and_then(Wear::card),
        "notes": notes,
        "cluster": cluster,
    }))
}

/// Says every board the same?
fn is_of_cluster(note: &str) -> bool {
    [notes::NO_LEADER, notes::WAITING_FOR, notes::MISSING_VOTERS].iter().any(|begin| note.starts_with(begin))
}

fn disk(api: &Api, status: &Status) -> String {
    let size = words::size;
    let data = format!("{} of {} for data used", size(status.db_in_use_bytes), size(status.quota_bytes));
    match api.member.disk() {
        Some(disk) => {
            format!("{data}; {} of {} free on the disk", size(disk.free_bytes), size(disk.size_bytes))
        }
        None => data,
    }
}

pub(in crate::api) async fn all(api: &Api) -> Result<Rc<Seen>, Error> {
    if let Some(seen) = api.overview.look.recent() {
        return Ok(seen);
    }
    let seen = Rc::new(look(api).await?);
    api.overview.look.0.replace(Some((Instant::now(), Rc::downgrade(&seen))));
    Ok(seen)
}

async fn look(api: &Api) -> Result<Seen, Error> {
    let me = own(api).await?;
    let leader = api.member.status().await?.leader;
    let roles = roles(api).await;
    let (unreached, awaited) = (api.member.unreached(&roles), api.member.awaited(&roles));
    let boards = api.member.members(false).await?.into_iter().map(|info| {
        let role = roles.iter().find(|role| role.id == info.id);
        let contact = match () {
            () if unreached.contains(&info.id) => Contact::Lost,
            () if awaited.contains(&info.id) => Contact::Awaited,
            () => Contact::There,
        };
        let known = if info.id == api.member.id() { Ok(me.clone()) } else { api.overview.others.of(info.id) };
        (info.id.to_string(), board(api, &info, role, leader, contact, known).to_string())
    });
    let boards = boards.collect();
    let demo = api.member.read_here(KeyRange::single(DEMO.as_bytes())).await?.0;
    let cut_off = demo.first().map(|row| String::from_utf8_lossy(&row.value).into_owned());
    let cluster = json!({
        "notes": me["cluster"],
        "hasLeader": leader.is_some(),
        "asked": api.member.name(),
        "demo": cut_off,
    });
    Ok(Seen { boards, cluster: cluster.to_string() })
}

/// Without an answer in time there are none.
async fn roles(api: &Api) -> Vec<MemberRole> {
    within(ROLES_WITHIN, api.member.roles()).await.and_then(Result::ok).unwrap_or_default()
}

fn board(
    api: &Api,
    info: &MemberInfo,
    role: Option<&MemberRole>,
    leader: Option<NodeId>,
    contact: Contact,
    known: Result<Value, Unknown>,
) -> Value {
    let kind = match () {
        () if leader == Some(info.id) => "leader",
        () if info.is_learner => "learner",
        () => "voter",
    };
    let name = if info.name.is_empty() { format!("member {}", info.id) } else { info.name.clone() };
    // One that is not reached has its reason in its role.
    let (known, unknown) = match known {
        _ if contact == Contact::Lost => (Value::Null, None),
        Ok(known) => (known, None),
        Err(unknown) if unknown.is_trouble => (json!({ "notes": [unknown.why] }), None),
        Err(unknown) => (Value::Null, Some(unknown.why)),
    };
    let unreached = if contact == Contact::Lost { api.member.how_unreached(info.id) } else { None };
    json!({
        "id": info.id.to_string(),
        "name": name,
        "role": kind,
        "why": role.map(|role| role.why.clone()),
        "since": role.filter(|role| role.since_s > 0).map(|role| logging::utc(role.since_s)),
        "state": state(contact, &known["notes"]),
        "unreached": unreached,
        "isHere": info.id == api.member.id(),
        "version": known["version"],
        "disk": known["disk"],
        "written": known["written"],
        "card": known["card"],
        "notes": known["notes"],
        "unknown": unknown,
    })
}

/// A note that a new board gets its data is shown, and is no trouble.
fn state(contact: Contact, notes: &Value) -> &'static str {
    let is_trouble = |note: &Value| !note.as_str().is_some_and(|note| note.starts_with(notes::SENDING));
    match contact {
        Contact::Lost => "away",
        Contact::Awaited => "awaited",
        Contact::There if notes.as_array().is_some_and(|notes| notes.iter().any(is_trouble)) => "warning",
        Contact::There => "good",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_board_is_no_trouble() {
        let sending = format!("{}hall: revision 1 of 145 (0 %)", notes::SENDING);
        assert_eq!(state(Contact::There, &Value::Null), "good");
        assert_eq!(state(Contact::There, &json!([sending])), "good");
        assert_eq!(state(Contact::There, &json!([sending, "the disk is full"])), "warning");
        assert_eq!(state(Contact::Lost, &json!([sending])), "away");
    }
}
