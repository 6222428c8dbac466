//! Lists service instances and boards as targets for Prometheus's `http_sd_configs`.
//!
//! ```text
//! [{"targets":["10.0.0.7:9100"],"labels":{"__meta_solder_board":"hall",..}},..]
//! ```
//!
//! Unhealthy, drained and offline targets stay in the list. Prometheus forgets a target that is not
//! listed, so an alert on `up == 0` would never fire.

use std::rc::Rc;

use serde_json::{Value, json};
use solder_base::input::Url;
use solder_base::types::NodeId;

use super::listing::client_address;
use crate::{Board, Entry};

/// How Prometheus has connected to this board, which determines how it can reach all boards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scraper {
    /// By plain HTTP over loopback, so it runs on the board with this ID.
    Local(NodeId),
    /// By plain HTTP from another machine.
    Http,
    /// By HTTPS. All targets then use HTTPS, so that its access token is never sent unencrypted.
    Https,
}

/// Lists the instances that have an address and a port.
pub fn service_targets(entries: &[Rc<Entry>]) -> String {
    // Each group becomes text immediately, because a `Value` takes several times the memory.
    let mut groups = String::from("[");
    for entry in entries {
        if entry.instance.port != 0
            && let Some(address) = client_address(&entry.instance)
        {
            let group = json!({ "targets": [address], "labels": service_labels(entry) });
            if groups.len() > 1 {
                groups.push(',');
            }
            groups += &group.to_string();
        }
    }
    groups + "]"
}

fn service_labels(entry: &Entry) -> Value {
    let mut labels = json!({
        "__meta_solder_service": entry.name(),
        "__meta_solder_id": entry.id.id,
        "__meta_solder_board": *entry.board,
        // With the outer commas, the pattern `.*,TAG,.*` matches a tag in any position.
        "__meta_solder_tags": format!(",{},", entry.instance.tags.join(",")),
        "__meta_solder_health": health(entry),
    });

    for (key, value) in &entry.instance.meta {
        // One invalid label name would make Prometheus reject the whole list.
        let key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        labels[format!("__meta_solder_meta_{key}")] = value.as_str().into();
    }
    labels
}

fn health(entry: &Entry) -> &'static str {
    if entry.instance.drained.is_some() {
        "drained"
    } else if entry.is_offline {
        "offline"
    } else if entry.instance.healthy {
        "healthy"
    } else {
        "unhealthy"
    }
}

/// Lists the address at which each board serves `/metrics`.
pub fn board_targets(boards: &[Board], scraper: Scraper) -> String {
    let mut groups = Vec::new();
    for board in boards {
        let Some(mut url) = metrics_url(board, scraper) else { continue };
        url.is_tls |= scraper == Scraper::Https;

        let scheme = if url.is_tls { "https" } else { "http" };
        let labels = json!({
            "__scheme__": scheme,
            "__meta_solder_board": board.name,
            "__meta_solder_id": board.id.to_string(),
            "__meta_solder_instance": unique_name(board, boards),
        });
        groups.push(json!({ "targets": [url.address()], "labels": labels }));
    }
    Value::Array(groups).to_string()
}

/// Returns a value for the label `instance`, which two targets must not share. A board that has
/// joined again has the same name as the member that it was before.
fn unique_name(board: &Board, boards: &[Board]) -> String {
    let is_shared = boards.iter().any(|other| other.name == board.name && other.id != board.id);
    if is_shared { format!("{}-{}", board.name, board.id) } else { board.name.clone() }
}

/// Chooses among a board's client URLs. Returns `None` if the board has not published any yet.
fn metrics_url(board: &Board, scraper: Scraper) -> Option<Url> {
    let mut urls = board.client_urls.iter().filter_map(|url| Url::parse(url).ok());
    if let Some(url) = urls.clone().find(|url| !url.is_loopback() && !url.is_unspecified()) {
        return Some(url);
    }

    // On any other machine, this URL would lead to that machine instead of the board.
    let mut url = urls.next()?;
    if scraper != Scraper::Local(board.id)
        && let Some(address) = board.addresses.first()
    {
        // A board that listens on loopback opens its other addresses for HTTPS only.
        url.is_tls |= url.is_loopback();
        url.host = address.to_string();
    }
    Some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALL: NodeId = NodeId(1);
    const SHED: NodeId = NodeId(2);

    /// Returns the URL at which `scraper` is told to scrape hall, whose address is 10.0.0.7.
    fn scraped_url(client_urls: &str, scraper: Scraper) -> String {
        let hall = Board {
            id: HALL,
            name: "hall".to_owned(),
            addresses: vec![[10, 0, 0, 7].into()],
            client_urls: client_urls.split(',').map(str::to_owned).collect(),
            drained: None,
        };

        let groups: Value = serde_json::from_str(&board_targets(&[hall], scraper)).unwrap();
        let scheme = groups[0]["labels"]["__scheme__"].as_str().unwrap();
        format!("{scheme}://{}", groups[0]["targets"][0].as_str().unwrap())
    }

    #[test]
    fn boards_with_the_same_name_are_different_instances() {
        let board = |id, name: &str| Board {
            id: NodeId(id),
            name: name.to_owned(),
            addresses: Vec::new(),
            client_urls: vec![format!("http://10.0.0.{id}:2379")],
            drained: None,
        };
        let boards = [board(1, "hall"), board(2, "shed"), board(3, "shed")];

        let groups: Vec<Value> =
            serde_json::from_str(&board_targets(&boards, Scraper::Http)).unwrap();

        let instances: Vec<_> =
            groups.iter().map(|group| &group["labels"]["__meta_solder_instance"]).collect();
        assert_eq!(instances, ["hall", "shed-2", "shed-3"]);
    }

    #[test]
    fn a_board_is_listed_where_prometheus_can_reach_it() {
        for (client_urls, scraper, expected) in [
            ("http://localhost:2379,http://[fd00::7]:80", Scraper::Http, "http://[fd00::7]:80"),
            ("http://hall.lan:2379", Scraper::Https, "https://hall.lan:2379"),
            ("http://0.0.0.0:2379", Scraper::Http, "http://10.0.0.7:2379"),
            ("http://127.0.0.1:2379", Scraper::Local(SHED), "https://10.0.0.7:2379"),
            ("http://127.0.0.1:2379", Scraper::Local(HALL), "http://127.0.0.1:2379"),
        ] {
            assert_eq!(scraped_url(client_urls, scraper), expected, "{client_urls}");
        }
    }
}
