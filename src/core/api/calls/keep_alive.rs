//! The handler of the `LeaseKeepAlive` RPC.
//!
//! etcd's clients renew all their leases on one stream, and a renewal needs a round trip to a
//! quorum. So all requests that have arrived are authorized and renewed together, as one *batch*.
//! The requests that arrive in the meantime form the next batch.

use std::rc::Rc;

use futures_lite::future;
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::time_slice::TimeSlice;
use solder_base::types::{Error, LeaseId};
use solder_client::rpc::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};

use super::{
    Api, ApiError, ApiResult, Caller, Closed, Code, HandlerResult, LeaseAccess, Need, Needs,
    StreamHandler, StreamingCall,
};
use crate::codec::Deadline;

/// The most renewals in a batch. They may need a checkpoint, which holds this many leases.
const BATCH_MAX: usize = 1000;

/// The renewals that a batch may have outside the budget, so that no stream waits for another.
const UNBUDGETED_MAX: usize = 32;

/// Limits the renewals in the batches of all streams.
pub(crate) struct RenewalBudget(Rc<Budget>);

impl Default for RenewalBudget {
    fn default() -> RenewalBudget {
        // About 2 MB.
        RenewalBudget(Budget::new(16 * BATCH_MAX))
    }
}

impl StreamHandler for LeaseKeepAliveRequest {
    fn needs(&self) -> Needs {
        renewal_needs(&[LeaseId(self.id)])
    }

    /// Sends one response for each request, in order, and ends the stream after the last request.
    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let mut is_first = true;
        while call.has_request() || call.receive_more().await? {
            // Boxed, so that an idle stream does not reserve memory for these futures.
            let batch = Box::pin(Batch::collect(api, call, is_first)).await?;
            Box::pin(serve_batch(api, caller, &batch.leases, call)).await?;

            if !batch.has_more? {
                break;
            }
            is_first &= batch.leases.is_empty();
        }
        Ok(call.finish().await?)
    }
}

struct Batch {
    leases: Vec<LeaseId>,
    /// Whether further requests may follow. The leases are renewed even if the client has left.
    has_more: Result<bool, Closed>,
    _permit: Option<BudgetPermit>,
}

impl Batch {
    /// Takes the requests that have arrived. Fails if the stream's first request is invalid.
    async fn collect(
        api: &Api,
        call: &mut StreamingCall<'_, '_>,
        is_first: bool,
    ) -> ApiResult<Batch> {
        let mut permit = api.renewals.0.try_acquire(BATCH_MAX - UNBUDGETED_MAX);
        let requests_max = if permit.is_some() { BATCH_MAX } else { UNBUDGETED_MAX };

        let mut leases = Vec::new();
        let mut has_more = Ok(true);
        let mut slice = TimeSlice::start();
        for _ in 0..requests_max {
            if !call.has_request() {
                // A script may send one message and close its WebSocket. Once that close has been
                // read, the response could no longer be sent.
                if is_first {
                    break;
                }
                let Some(received) = future::poll_once(call.receive_more()).await else { break };
                has_more = received;
            }

            match call.next_request::<LeaseKeepAliveRequest>() {
                Some(Ok(request)) => leases.push(LeaseId(request.id)),
                Some(Err(error)) if is_first && leases.is_empty() => return Err(error),
                // As in etcd, an invalid request after a valid one ends the stream.
                Some(Err(_)) => has_more = Ok(false),
                None => {}
            }
            if !matches!(has_more, Ok(true)) {
                break;
            }
            slice.yield_if_over().await;
        }

        if let Some(permit) = &mut permit {
            permit.shrink_to(leases.len().saturating_sub(UNBUDGETED_MAX));
        }
        Ok(Batch { leases, has_more, _permit: permit })
    }
}

/// Renews the leases, and sends the responses. Fails at the first lease that the client may not
/// renew.
async fn serve_batch(
    api: &Api,
    caller: &Caller,
    mut leases: &[LeaseId],
    call: &mut StreamingCall<'_, '_>,
) -> HandlerResult {
    let mut part_max = leases.len();
    while !leases.is_empty() {
        let (part, rest) = leases.split_at(part_max.min(leases.len()));
        let ttls = match future::or(renew(api, caller, part), no_leader(api, call.deadline)).await {
            Ok(ttls) => ttls,
            // Search for the denied lease, because the requests before it must succeed.
            Err(error) if error.code == Code::PermissionDenied && part.len() > 1 => {
                part_max = part.len() / 2;
                continue;
            }
            Err(error) => return Err(api.explain(error).into()),
        };

        let header = Some(api.header());
        let responses = part.iter().zip(ttls).map(|(id, ttl)| {
            // A TTL of 0 tells the client that the lease does not exist.
            LeaseKeepAliveResponse { header: header.clone(), id: id.0, ttl: ttl.unwrap_or(0) }
        });
        call.respond_all(responses).await?;
        leases = rest;
    }
    Ok(())
}

async fn renew(api: &Api, caller: &Caller, leases: &[LeaseId]) -> ApiResult<Vec<Option<i64>>> {
    authorize(api, caller, leases).await.map_err(ApiError::without_explanation)?;
    Ok(api.member.leases().keep_all_alive(leases).await?)
}

/// The leader renews a lease without a log entry, so the store cannot reject the renewal of a client
/// that has lost its right. This board must catch up first.
async fn authorize(api: &Api, caller: &Caller, leases: &[LeaseId]) -> ApiResult {
    caller.begin_message();
    let check_needs = || api.authorize_with(caller, || renewal_needs(leases));
    if !api.may_have_lost_rights(caller) {
        return check_needs().await;
    }

    // The check may need a read barrier too, and both then share one round trip.
    let changes_before = api.member.auth().change_count();
    future::try_zip(check_needs(), api.catch_up()).await?;
    if api.member.auth().change_count() != changes_before {
        check_needs().await?;
    }
    Ok(())
}

fn renewal_needs(leases: &[LeaseId]) -> Needs {
    let mut needs = Needs::of(Need::Mutate);
    for lease in leases {
        needs = needs.with_lease(lease.0, LeaseAccess::Write);
    }
    needs
}

/// Fails a waiting renewal if its client requires a leader and none is elected in time. This
/// happens sooner than for an idle stream, because the lease is running out.
async fn no_leader<T>(api: &Api, deadline: Deadline) -> ApiResult<T> {
    if !deadline.requires_leader {
        return future::pending().await;
    }

    api.member.health().wait_election_overdue().await;
    Err(Error::NoLeader.into())
}
