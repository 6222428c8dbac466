//! The entry point for gRPC, which etcd's own clients use. It serves the same calls as `/v3/`, on
//! the same port.

use solder_base::types::AuthError;
use solder_client::rpc::StatusRequest;
use solder_node::auth::Need;

use super::Api;
use super::auth::{Caller, Needs, UserRule, authorization};
use super::calls::{self, Endpoint};
use super::codec::{ApiError, Code, GrpcCall, status};
use super::routes::Route;
use crate::http::{Closed, Stream};

const NOT_GRPC_TEXT: &[u8] =
    b"this server uses HTTP/2 only for gRPC. Use HTTP/1.1 for other requests, for example with `curl \
        --http1.1`\n";

pub(super) async fn handle(api: &Api, stream: &mut Stream) -> Result<(), Closed> {
    let content_type = stream.requester().header("content-type").unwrap_or_default();
    if stream.method() != "POST" || !content_type.starts_with(b"application/grpc") {
        stream.start(
            status::UNSUPPORTED_MEDIA_TYPE,
            &[("content-type", "text/plain; charset=utf-8")],
        )?;
        stream.send(NOT_GRPC_TEXT.into()).await?;
        return stream.finish(&[]);
    }
    let found = calls::find_method(stream.path()).filter(|_| !api.options.discovery.standalone);
    let unknown =
        || ApiError::new(Code::Unimplemented, format!("unknown method {}", stream.path()));
    let endpoint = found.ok_or_else(unknown);
    let mut grpc = GrpcCall::new(stream, api.options.message_bytes_max());
    let endpoint = match endpoint
        .and_then(|endpoint| grpc.check_limits(endpoint.is_long_lived()).map(|()| endpoint))
    {
        Ok(endpoint) => endpoint,
        Err(error) => return grpc.finish(Err(&error)),
    };
    let route = Route::Call(endpoint);
    if api.member.auth().users().is_enabled {
        // Boxed, like every rare path, because a call reserves the memory for its whole future when
        // it starts.
        return Box::pin(async move {
            let api = api.for_client(grpc.stream.requester().peer());
            let caller = api.authenticate(&route, &grpc.stream.requester()).await;
            serve_until_revoked(&api, endpoint, &caller, &mut grpc).await
        })
        .await;
    }
    match api.identify_caller(&route, &grpc.stream.requester()) {
        Ok(Caller::Trusted) => api.serve_grpc_call(endpoint, &Caller::Trusted, &mut grpc).await,
        Ok(caller) => Box::pin(serve_until_revoked(api, endpoint, &caller, &mut grpc)).await,
        // On "invalid auth token", etcd clients retry a hundred times, even if they have no
        // password to try.
        Err(_) if authorization(&grpc.stream.requester()).is_none() => {
            grpc.finish(Err(&AuthError::UserNameEmpty.into()))
        }
        Err(error) => grpc.finish(Err(&error)),
    }
}

async fn serve_until_revoked(
    api: &Api,
    endpoint: &'static Endpoint,
    caller: &Caller,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    // Before 3.5.32, etcd required the root role for `Status`. Solder's JSON API does not require
    // it, so only gRPC behaves as etcd clients expect.
    if endpoint.handles::<StatusRequest>()
        && let Caller::User(_) = caller
        && let Err(error) = api
            .authorize_with(caller, || Needs::of(Need::Authenticated).for_users(UserRule::RootRole))
            .await
    {
        return grpc.finish(Err(&error));
    }
    let serving = api.serve_grpc_call(endpoint, caller, grpc);
    match api.until_revoked(caller, endpoint.is_authorized_once(), serving).await {
        Some(done) => done,
        // Close the stream, so that a partial response does not look complete.
        None if grpc.stream.is_started() => Err(Closed),
        None => grpc.finish(Err(&ApiError::no_credential(true))),
    }
}
