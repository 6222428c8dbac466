//! Describes two network problems to operators:
//!
//! - A *broken link*: a member has told the leader that it cannot reach a peer (`reports`).
//! - Several online members have the same peer URL.
//!
//! Each appears as a `Condition` (a problem with its fix), and as a note next to the member's role.

use std::collections::BTreeMap;

use solder_base::types::NodeId;
use solder_client::rpc::{Condition, conditions};

use super::LinkReports;
use crate::view::View;

/// The problems with the links between all members.
pub(crate) fn all(view: &View, links: &LinkReports) -> Vec<Condition> {
    let mut problems = shared_url_conditions(view);
    problems.extend(broken_links_condition(view, links));
    problems
}

/// One condition for each peer URL that several members share.
fn shared_url_conditions(view: &View) -> Vec<Condition> {
    let mut names_by_url: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for id in view.membership.members() {
        if let Some((url, _)) = shared_peer_url(view, id) {
            names_by_url.entry(url).or_default().push(view.display_name(id));
        }
    }

    let mut problems = Vec::new();
    for (url, names) in names_by_url {
        let details = format!("{} have the same peer URL, {url}", names.join(", "));
        problems.push(conditions::DUPLICATE_PEER_URL.report(details));
    }
    problems
}

/// One condition for all broken links together. Links reported by a member with a shared URL
/// are left out.
fn broken_links_condition(view: &View, links: &LinkReports) -> Option<Condition> {
    let mut broken = Vec::new();
    for id in view.membership.members() {
        for (peer, reason) in links.lasting_broken_links(view, id) {
            if shared_peer_url(view, id).is_none() {
                let reporter = view.display_name(id);
                let peer = view.display_name(*peer);
                broken.push(format!("{reporter} cannot reach {peer} ({reason})"));
            }
        }
    }
    if broken.is_empty() {
        return None;
    }

    let details =
        format!("{}. Boards must reach each other to be voters together", broken.join(", "));
    Some(conditions::PEERS_DISCONNECTED.report(details))
}

/// Notes about a member's connections, such as
/// `cannot reach attic (10.0.0.3:2380, timed out, for 40 s)`. Also notes whether other members
/// have the same peer URL.
pub(crate) fn notes(view: &View, links: &LinkReports, id: NodeId) -> Vec<String> {
    let mut notes = Vec::new();

    let broken: Vec<String> = links
        .lasting_broken_links(view, id)
        .map(|(peer, reason)| format!("{} ({reason})", view.display_name(*peer)))
        .collect();
    if !broken.is_empty() {
        notes.push(format!("cannot reach {}", broken.join(", ")));
    }

    if let Some((url, others)) = shared_peer_url(view, id) {
        notes.push(format!("has the same peer URL ({url}) as {others}"));
    }
    notes
}

/// A peer URL that member `id` shares with other members, and the names of those members. Only
/// members that are online count.
fn shared_peer_url(view: &View, id: NodeId) -> Option<(&str, String)> {
    if !view.is_online(id) {
        return None;
    }

    for url in view.member_table.peer_urls(id) {
        let mut names = Vec::new();
        for other in view.membership.members().filter(|other| *other != id) {
            if view.member_table.peer_urls(other).contains(url) && view.is_online(other) {
                names.push(view.display_name(other));
            }
        }

        if !names.is_empty() {
            return Some((url, names.join(", ")));
        }
    }
    None
}
