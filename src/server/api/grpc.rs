//! The entry point for gRPC, which etcd's own clients use. It serves the same calls as `/v3/`, on the same port.

use solder_base::types::AuthError;
use solder_client::rpc::StatusRequest;
use solder_node::auth::Need;

use super::{
    Api,
    calls::{self, Row},
    forms::{Code, Grpc, Refusal, status},
    rights::{Caller, Needs, OfUsers, authorization},
    routes::Route,
};
use crate::http::{Closed, Stream};

const NOT_GRPC: &[u8] =
    b"HTTP/2 is for gRPC here: use HTTP/1.1 for everything else, as with `curl --http1.1`\n";

pub(super) async fn handle(api: &Api, stream: &mut Stream) -> Result<(), Closed> {
    let content_type = stream.requester().header("content-type").unwrap_or_default();
    if stream.method() != "POST" || !content_type.starts_with(b"application/grpc") {
        stream.start(status::UNSUPPORTED, &[("content-type", "text/plain; charset=utf-8")])?;
        stream.send(NOT_GRPC.into()).await?;
        return stream.finish(&[]);
    }
    let found = calls::find_method(stream.path()).filter(|_| !api.options.discovery.alone);
    let unknown = || Refusal::told(Code::Unimplemented, format!("unknown method {}", stream.path()));
    let row = found.ok_or_else(unknown);
    let mut grpc = Grpc::new(stream, api.options.message_bytes_max());
    let row = match row.and_then(|row| grpc.check_limits(row.may_last_long()).map(|()| row)) {
        Ok(row) => row,
        Err(refusal) => return grpc.end(Err(&refusal)),
    };
    let route = Route::Call(row);
    if api.member.auth().users().is_enabled {
        // Boxed, like every rare path, because a call reserves the memory for its whole future when it starts.
        return Box::pin(async move {
            let api = api.for_client(grpc.stream.requester().peer());
            let caller = api.identify(&route, &grpc.stream.requester()).await;
            serve_while_valid(&api, row, &caller, &mut grpc).await
        })
        .await;
    }
    match api.caller(&route, &grpc.stream.requester()) {
        Ok(Caller::Open) => api.call_by_grpc(row, &Caller::Open, &mut grpc).await,
        Ok(caller) => Box::pin(serve_while_valid(api, row, &caller, &mut grpc)).await,
        // On "invalid auth token", etcd clients retry a hundred times, even if they have no password to try.
        Err(_) if authorization(&grpc.stream.requester()).is_none() => {
            grpc.end(Err(&AuthError::UserNameEmpty.into()))
        }
        Err(refusal) => grpc.end(Err(&refusal)),
    }
}

async fn serve_while_valid(
    api: &Api,
    row: &'static Row,
    caller: &Caller,
    grpc: &mut Grpc<'_>,
) -> Result<(), Closed> {
    // Before 3.5.32, etcd required the root role for `Status`. Solder's JSON API does not require it, so only gRPC
    // behaves as etcd clients expect.
    if row.takes::<StatusRequest>()
        && let Caller::User(_) = caller
        && let Err(refusal) = api.check(caller, || Needs::of(Need::Known).for_users(OfUsers::RoleRoot)).await
    {
        return grpc.end(Err(&refusal));
    }
    let serving = api.call_by_grpc(row, caller, grpc);
    match api.while_valid(caller, row.is_decided_once(), serving).await {
        Some(done) => done,
        // Close the stream, so that a partial response does not look complete.
        None if grpc.stream.is_started() => Err(Closed),
        None => grpc.end(Err(&Refusal::no_credential(true))),
    }
}
