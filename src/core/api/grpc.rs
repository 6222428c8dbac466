//! The entry point for gRPC, which etcd's own clients use. It serves the same calls as `/v3/`, on
//! the same port.

use std::pin::pin;

use solder_base::types::AuthError;
use solder_http::{Closed, ResponseHeaders, Stream};

use super::Api;
use super::auth::{Caller, authorization};
use super::calls::{self, Endpoint};
use super::codec::{ApiError, ApiResult, Code, GrpcCall, status};
use super::routes::Route;

const NOT_GRPC_TEXT: &[u8] = b"this server uses HTTP/2 only for gRPC. Use HTTP/1.1 for other \
    requests, for example with `curl --http1.1`\n";

/// Serves one HTTP/2 stream: finds the method, identifies the client and runs the call.
pub(super) async fn handle(api: &Api, stream: &mut Stream) -> Result<(), Closed> {
    let content_type = stream.requester().header("content-type").unwrap_or_default();
    if stream.method() != "POST" || !content_type.starts_with(b"application/grpc") {
        let headers = ResponseHeaders::default().with("content-type", "text/plain; charset=utf-8");
        stream.start(status::UNSUPPORTED_MEDIA_TYPE, headers)?;
        stream.send(NOT_GRPC_TEXT.into()).await?;
        return stream.finish(ResponseHeaders::default());
    }

    let endpoint = find_endpoint(api, stream.path());
    let mut grpc = GrpcCall::new(stream, api.options.message_bytes_max());
    let endpoint = match endpoint {
        Ok(endpoint) => endpoint,
        Err(error) => return grpc.finish(Err(&error)),
    };
    if let Err(error) = grpc.check_limits(endpoint.is_long_lived()) {
        return grpc.finish(Err(&error));
    }

    let route = Route::Call(endpoint);
    match api.identify_trusted(&route, &grpc.stream.requester()) {
        Some(caller) => serve_caller(api, endpoint, &caller, &mut grpc).await,
        // Boxed, like every rare path, because a call reserves the memory for its whole future when
        // it starts.
        None => Box::pin(identify_and_serve(api, endpoint, &mut grpc)).await,
    }
}

/// Finds the method that `path` names. A standalone discovery server has no gRPC methods.
///
/// An unknown method is `Unimplemented` for every client, with or without a credential. On that
/// code, a client of a newer API falls back to an older method.
fn find_endpoint(api: &Api, path: &str) -> ApiResult<&'static Endpoint> {
    match calls::find_method(path) {
        Some(endpoint) if !api.options.discovery.standalone => Ok(endpoint),
        _ => Err(ApiError::new(Code::Unimplemented, format!("unknown method {path}"))),
    }
}

/// Serves a client that has or needs a credential.
async fn identify_and_serve(
    api: &Api,
    endpoint: &'static Endpoint,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    let api = api.for_client(grpc.stream.requester().peer());
    let identified = api.identify(&Route::Call(endpoint), &grpc.stream.requester()).await;

    match identified {
        Ok(caller) => serve_caller(&api, endpoint, &caller, grpc).await,
        // On "invalid auth token", etcd clients retry a hundred times, even if they have no
        // password to try.
        Err(_) if authorization(&grpc.stream.requester()).is_none() => {
            grpc.finish(Err(&AuthError::UserNameEmpty.into()))
        }
        Err(error) => grpc.finish(Err(&error)),
    }
}

/// Runs a call, and ends it early if the client loses its permission.
async fn serve_caller(
    api: &Api,
    endpoint: &'static Endpoint,
    caller: &Caller,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    // A unary call checks the client's rights itself.
    if endpoint.is_unary() {
        return api.serve_grpc_call(endpoint, caller, grpc).await;
    }

    caller.admit_to(&Route::Call(endpoint));
    let result =
        api.while_authorized(caller, pin!(api.serve_grpc_call(endpoint, caller, grpc))).await;

    match result {
        Ok(result) => result,
        // Close the stream, so that a partial response does not look complete.
        Err(_) if grpc.stream.is_started() => Err(Closed),
        Err(error) => grpc.finish(Err(&error)),
    }
}
