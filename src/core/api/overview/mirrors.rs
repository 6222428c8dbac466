//! Finds the mirrors into this cluster that have gone silent. Such a mirror may run at another site,
//! and cannot report its own outage.

use serde::Deserialize;
use solder_base::types::reserved::{MIRROR_LEASE_TTL_S, MIRROR_PREFIX};
use solder_base::types::{Error, KeyRange, LeaseId, RangeRequest};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::MIRROR_SILENT;

use crate::Api;

/// Bounds the memory of a status. A cluster has one mirror for each site and prefix.
const MIRRORS_MAX: i64 = 1000;

/// The part of a mirror's checkpoint that matters here. A mirror that has run with `--once` has no
/// lease, and is not expected back.
#[derive(Deserialize)]
struct Checkpoint {
    lease: i64,
}

pub(super) async fn silent(api: &Api) -> Result<Vec<Condition>, Error> {
    let range = KeyRange::prefix(MIRROR_PREFIX.as_bytes());
    let request = RangeRequest { range, limit: MIRRORS_MAX, ..RangeRequest::default() };
    let serializable = true;
    let reader = api.member.range(request, serializable).await?;

    let conditions = reader.filter_map(|row| {
        let Checkpoint { lease } = serde_json::from_slice(row.value).ok()?;
        let is_silent = !api.member.leases().exists_locally(LeaseId(lease));
        is_silent.then(|| condition(&String::from_utf8_lossy(row.key)))
    });
    conditions.await
}

fn condition(key: &str) -> Condition {
    let keys = match key.trim_prefix(MIRROR_PREFIX) {
        "" => "all keys".to_owned(),
        prefix => format!("{prefix:?}"),
    };
    let details = format!(
        "the mirror has been silent for over {MIRROR_LEASE_TTL_S} s, so the copy may be out of date"
    );
    let fix = format!(
        "check the mirror's service and its link. If the mirror is retired, delete the key {key:?}"
    );
    MIRROR_SILENT.with(details, fix).about(format!("mirror of {keys}"))
}
