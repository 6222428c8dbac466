//! Moves leases under their own IDs, so that their clients can renew them at the target. Until the end of the move, the mirror does that.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{At as _, Halt, PERMISSION_DENIED, Route};
use crate::{
    cli::store,
    client::within,
    rpc::{
        self, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest,
        StreamCall as _,
    },
};

/// gRPC's code for a lease that exists.
const FAILED_PRECONDITION: u32 = 9;

/// Renewals in one request: their answers fit into a connection's buffer while it is being sent.
const RENEWALS_MAX: usize = 100;

/// A lease is renewed after a third of its time. With the shortest, two seconds, it can be this late.
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(super) struct Leases<'a> {
    route: &'a Route,
    /// When each is renewed next. The target limits their number.
    moved: BTreeMap<i64, Instant>,
    /// Those that the target did not have.
    pub(super) granted: BTreeSet<i64>,
    looked_at: Instant,
    /// The number of renewals that the target answers in one request.
    batch_len: usize,
}

impl<'a> Leases<'a> {
    pub(super) fn new(route: &'a Route) -> Leases<'a> {
        Leases {
            route,
            moved: BTreeMap::new(),
            granted: BTreeSet::new(),
            looked_at: Instant::now(),
            batch_len: RENEWALS_MAX,
        }
    }

    /// Makes sure that the target has this lease. False: it has ended at the source.
    pub(super) async fn bring(&mut self, id: i64) -> Result<bool, Halt> {
        if self.moved.contains_key(&id) {
            return Ok(true);
        }
        let (Route { source, target, .. }, request) =
            (self.route, LeaseTimeToLiveRequest { id, keys: false });
        let ttl = source.client.lease_time_to_live(&request).await.at(source)?.granted_ttl;
        if ttl <= 0 {
            return Ok(false);
        }
        match target.client.lease_grant(&LeaseGrantRequest { ttl, id }).await {
            // It is from an earlier run. One with a longer time may be that too, because clusters differ in their shortest lease.
            Err(error) if store::has_code(&error, FAILED_PRECONDITION) => {
                let own = target.client.lease_time_to_live(&request).await.at(target)?.granted_ttl;
                if (1..ttl).contains(&own) {
                    return Err(Halt::Refused(format!(
                        "{} has a lease {id:x} of its own, for {own} s instead of {ttl} s: revoke it, or wait until it ends",
                        target.name
                    )));
                }
                self.renew(&[id]).await?;
            }
            granted => {
                self.renewed(id, granted.at(target)?.ttl);
                self.granted.insert(id);
            }
        }
        Ok(true)
    }

    /// Renews those that are due. To be called often.
    pub(super) async fn keep(&mut self) -> Result<(), Halt> {
        let now = Instant::now();
        if now - self.looked_at < LOOK_EVERY {
            return Ok(());
        }
        self.looked_at = now;
        self.renew(&self.moved.iter().filter(|(_, due)| **due <= now).map(|(id, _)| *id).collect::<Vec<_>>())
            .await
    }

    /// Gives each lease its whole time, which proves that none has ended with its keys. Returns their number.
    pub(super) async fn hand_over(&mut self) -> Result<usize, Halt> {
        let source = &self.route.source;
        // A lease without keys belongs to no prefix.
        if self.route.prefix.is_empty() {
            match source.client.leases().await {
                Err(error) if store::has_code(&error, PERMISSION_DENIED) => {
                    tell!("Warning: leases without keys are not copied: {}: {error}", source.name);
                }
                all => {
                    for lease in all.at(source)?.leases {
                        self.bring(lease.id).await?;
                        self.keep().await?;
                    }
                }
            }
        }
        self.renew(&self.moved.keys().copied().collect::<Vec<_>>()).await?;
        Ok(self.moved.len())
    }

    fn renewed(&mut self, id: i64, ttl_s: i64) {
        self.moved
            .insert(id, Instant::now() + Duration::from_secs(ttl_s.clamp(0, 86_400).unsigned_abs()) / 3);
    }

    async fn renew(&mut self, mut ids: &[i64]) -> Result<(), Halt> {
        let target = &self.route.target;
        let time = target.client.options().command_timeout;
        let retry = |why: String| Halt::Retry(format!("{}: {why}", target.name));
        while !ids.is_empty() {
            let batch = &ids[..ids.len().min(self.batch_len)];
            let body: Vec<u8> =
                batch.iter().flat_map(|id| rpc::encode(&LeaseKeepAliveRequest { id: *id })).collect();
            let opening = target.client.led_stream(LeaseKeepAliveRequest::TARGET.path, &body);
            let mut stream = within(time, opening).await.at(target)?;
            for id in batch {
                match within(time, stream.next::<LeaseKeepAliveResponse>()).await {
                    Ok(Some(answer)) if answer.ttl > 0 => self.renewed(*id, answer.ttl),
                    Ok(Some(_)) => {
                        return Err(retry(format!("lease {id:x} expired before the copy was complete")));
                    }
                    // etcd's gateway stops reading a request once it has begun to respond.
                    _ if batch.len() > 1 => {
                        self.batch_len = batch.len() / 2;
                        break;
                    }
                    Ok(None) => return Err(retry(format!("no response to the renewal of lease {id:x}"))),
                    Err(error) => return Err(target.halt(error)),
                }
                ids = &ids[1..];
            }
        }
        Ok(())
    }
}
