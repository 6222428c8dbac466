//! Looks up the records for a queried name in the catalog.

use std::rc::Rc;

use solder_base::types::Error;

use super::message::Records;
use super::question::QueryTarget;
use crate::{Catalog, Entry, Instance, Query, dns_label};

pub(super) async fn lookup(catalog: &Catalog, target: &QueryTarget) -> Result<Records, Error> {
    Ok(match target {
        QueryTarget::Zone => Records { exists: true, ..Records::default() },
        QueryTarget::Nothing => Records::default(),
        QueryTarget::Address(address) => {
            Records { exists: true, addresses: vec![*address], ..Records::default() }
        }
        QueryTarget::Board(label) => board_records(catalog, label).await?,
        QueryTarget::Service { name, tag, udp } => {
            service_records(catalog, name, tag.as_slice(), *udp).await?
        }
    })
}

/// Looks up the usable instances of a service, optionally only those with a tag or protocol.
async fn service_records(
    catalog: &Catalog,
    label: &str,
    tags: &[String],
    udp: Option<bool>,
) -> Result<Records, Error> {
    let Some(service) = catalog.service_for_label(label).await? else {
        return Ok(Records::default());
    };

    let query = Query { service: Some(service), tags: tags.to_vec(), ..Query::default() };
    let mut entries = catalog.list(&query).await?.entries;
    let has_protocol = |instance: &Instance| match udp {
        Some(true) => instance.accepts_udp(),
        Some(false) => !instance.udp,
        None => true,
    };
    entries.retain(|entry| !entry.is_offline && has_protocol(&entry.instance));

    // The name exists even if none of its instances is usable.
    let exists = !entries.is_empty();
    entries.retain(|entry| entry.is_usable());

    Ok(Records { exists, instances: weighted_shuffle(entries), ..Records::default() })
}

async fn board_records(catalog: &Catalog, label: &str) -> Result<Records, Error> {
    let (boards, _) = catalog.boards().await?;

    let mut records = Records::default();
    for board in boards {
        if dns_label(&board.name) == label {
            records.exists = true;
            records.addresses.extend(board.addresses);
        }
    }
    Ok(records)
}

/// Puts instances in weighted random order. Clients use the first instance, so the chance of being
/// first is proportional to the weight.
fn weighted_shuffle(instances: Vec<Rc<Entry>>) -> Vec<Rc<Entry>> {
    // Each key is an exponentially distributed random number whose rate is the weight. Weight 0
    // sorts last.
    let sort_key = |entry: &Entry| match entry.instance.current_weight() {
        0 => f64::INFINITY,
        weight => -fastrand::f64().max(f64::MIN_POSITIVE).ln() / f64::from(weight),
    };

    let mut keyed: Vec<_> = instances.into_iter().map(|entry| (sort_key(&entry), entry)).collect();
    keyed.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    keyed.into_iter().map(|(_, entry)| entry).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::InstanceId;

    pub(in crate::dns) fn entry(instance: Instance) -> Rc<Entry> {
        let id = InstanceId { service: "web".into(), id: "web".into() };
        Rc::new(Entry {
            id,
            board: "hall".into(),
            instance,
            is_offline: false,
            created: 1,
            modified: 1,
        })
    }

    #[test]
    fn heavier_instances_come_first_more_often() {
        let all = [0, 1, 3].map(|weight| entry(Instance { weight, ..Instance::default() }));

        let mut heavy_firsts = 0;
        for _ in 0..4000 {
            let shuffled = weighted_shuffle(all.to_vec());
            assert_eq!(shuffled[2].instance.weight, 0);
            if shuffled[0].instance.weight == 3 {
                heavy_firsts += 1;
            }
        }

        assert!((2700..3300).contains(&heavy_firsts), "{heavy_firsts}");
    }
}
