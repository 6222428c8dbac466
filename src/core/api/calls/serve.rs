//! The steps that all RPCs share on every transport: read and decode the request, authorize it, run
//! the handler, count the result, and send the response or error.

use futures_lite::future;
use solder_base::signal::finished;
use solder_base::types::Error;
use solder_client::rpc::{Kind, service};
use solder_http::{BodyError, Exchange, WebSocket};

use super::counters::CallGuard;
use super::{
    Api, ApiError, ApiResult, Caller, Closed, Code, Effect, Endpoint, HandlerError, HandlerFn,
    HandlerResult, Needs, RawUnaryHandler, Responder, StreamFn, StreamingCall, UnaryFn,
};
#[cfg(feature = "grpc")]
use crate::codec::GrpcCall;
use crate::codec::{Deadline, send_error};

/// Decodes and authorizes a unary request, and runs its handler.
pub(super) async fn handle_unary<C: RawUnaryHandler>(
    api: &Api,
    caller: &Caller,
    effect: Effect,
    body: Vec<u8>,
    responder: &mut Responder<'_, '_>,
) -> HandlerResult {
    let request: C = responder.decode_request(&body, api.options.txn_ops_max)?;
    // Free the body now, because the call may wait for a long time.
    drop(body);

    let needs = || request.needs_under(&api.guarded_keys);
    let authorized = match effect {
        Effect::Data => api.authorize_with(caller, needs).await,
        // Boxed, because these calls are rare.
        Effect::Board => Box::pin(authorize_for_board(api, caller, needs())).await,
        Effect::Cluster => Box::pin(authorize_for_cluster(api, caller, &needs)).await,
        Effect::Admission => Box::pin(authorize_for_admission(api, caller, needs())).await,
    };
    let result = match authorized {
        Ok(()) => request.serve(api, caller, responder).await,
        Err(error) => Err(error.into()),
    };

    // In etcd, the lock and election services have different error codes than the others.
    result.map_err(|error| match C::TARGET.service {
        service::LOCK | service::ELECTION => error.map(ApiError::for_lock_service),
        _ => error,
    })
}

async fn authorize_for_board(api: &Api, caller: &Caller, needs: Needs) -> ApiResult {
    if api.may_have_lost_rights(caller) {
        api.try_to_catch_up().await;
    }
    api.authorize(caller, needs).await
}

async fn authorize_for_cluster(api: &Api, caller: &Caller, needs: &dyn Fn() -> Needs) -> ApiResult {
    // A client that lacks the permission learns that even without a quorum.
    api.authorize(caller, needs()).await?;

    api.catch_up().await?;
    api.authorize(caller, needs()).await?;
    caller.commit();
    Ok(())
}

/// The rights are checked again when the handler resumes after its read barrier.
async fn authorize_for_admission(api: &Api, caller: &Caller, needs: Needs) -> ApiResult {
    api.authorize(caller, needs).await?;
    caller.begin_change();
    Ok(())
}

/// A request whose headers have been read.
struct PendingCall<'a> {
    api: &'a Api,
    endpoint: &'static Endpoint,
    caller: &'a Caller,
    deadline: Deadline,
    /// Counts the call's result for the metrics.
    guard: CallGuard<'a>,
}

impl Api {
    /// Serves a call as JSON, over HTTP or a WebSocket.
    pub async fn serve_call(
        &self,
        endpoint: &'static Endpoint,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let is_socket = exchange.wants_websocket();
        if !is_socket && exchange.method() != "POST" {
            return send_error(exchange, &ApiError::method_not_allowed()).await;
        }

        let deadline = match Deadline::from_headers(&exchange.requester()) {
            Ok(deadline) => deadline,
            Err(error) => return send_error(exchange, &error).await,
        };

        self.counters.count_client(endpoint, &exchange.requester());
        let guard = self.counters.start(endpoint);
        let request = PendingCall { api: self, endpoint, caller, deadline, guard };

        // Boxed, so that an idle connection does not reserve memory for these futures.
        if is_socket {
            Box::pin(request.serve_websocket(exchange)).await
        } else {
            Box::pin(request.serve_http(exchange)).await
        }
    }

    /// Serves a call over gRPC.
    #[cfg(feature = "grpc")]
    pub(crate) async fn serve_grpc_call(
        &self,
        endpoint: &'static Endpoint,
        caller: &Caller,
        grpc: &mut GrpcCall<'_>,
    ) -> Result<(), Closed> {
        let deadline = match Deadline::from_headers(&grpc.stream.requester()) {
            Ok(deadline) => deadline,
            Err(error) => return grpc.finish(Err(&error)),
        };

        self.counters.count_client(endpoint, &grpc.stream.requester());
        let guard = self.counters.start(endpoint);
        let request = PendingCall { api: self, endpoint, caller, deadline, guard };
        if let Err(error) = request.check_leader() {
            return request.reject_grpc(&error, grpc);
        }

        // Boxed, so that a long-lived watch does not reserve memory for the unary future.
        let result = match endpoint.handler {
            HandlerFn::Unary(serve) => Box::pin(request.serve_grpc(serve, grpc)).await,
            HandlerFn::Stream(serve) => {
                grpc.stream.drop_headers();
                Box::pin(request.run_stream(serve, StreamingCall::grpc(grpc))).await
            }
        };

        if result.is_err() && deadline.has_passed() {
            Box::pin(grpc.cancel_expired()).await;
            return Ok(());
        }
        result
    }

    /// Reads the request body. The outer error means that the connection is closed. The inner error
    /// is for the client.
    async fn read_body(&self, exchange: &mut Exchange<'_>) -> Result<ApiResult<Vec<u8>>, Closed> {
        match exchange.body(self.options.body_bytes_max()).await {
            Ok(body) => Ok(Ok(body)),
            Err(BodyError::Closed) => Err(Closed),
            Err(BodyError::TooLarge { bytes_max }) => {
                // Without a length, the body is only known to exceed the limit.
                let bytes = content_length(exchange).unwrap_or(bytes_max.saturating_add(1));
                // Report the size without base64, which encodes 3 bytes as 4, as etcd would count
                // it.
                Ok(Err(ApiError::too_large(bytes / 4 * 3, self.options.message_bytes_max())))
            }
            Err(BodyError::Malformed) => Ok(Err(ApiError::malformed_body())),
            Err(BodyError::Busy) => Ok(Err(ApiError::busy())),
        }
    }
}

fn content_length(exchange: &Exchange<'_>) -> Option<usize> {
    let header = exchange.header("content-length")?;
    str::from_utf8(header).ok()?.parse().ok()
}

impl PendingCall<'_> {
    async fn serve_http(self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let body = match self.check_leader() {
            Ok(()) => self.api.read_body(exchange).await?,
            Err(error) => Err(error),
        };

        match (self.endpoint.handler, body) {
            (HandlerFn::Unary(serve), Ok(body)) => {
                self.run_unary(serve, body, Responder::http(exchange)).await
            }
            (HandlerFn::Stream(serve), Ok(body)) => {
                self.run_stream(serve, StreamingCall::http(exchange, body)).await
            }
            (handler, Err(error)) => {
                self.guard.finish(error.code);
                match handler {
                    HandlerFn::Unary(_) => send_error(exchange, &error).await,
                    HandlerFn::Stream(_) => {
                        StreamingCall::http(exchange, Vec::new()).fail(&error).await
                    }
                }
            }
        }
    }

    /// The first message of the WebSocket takes the place of the body.
    async fn serve_websocket(self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let mut socket = exchange.websocket(self.api.options.body_bytes_max()).await?;
        let body = match Box::pin(self.first_message(&mut socket)).await {
            Ok(Some(body)) => body,
            Ok(None) => return socket.close().await,
            Err(HandlerError::Closed) => return Err(Closed),
            Err(HandlerError::Api(error)) => {
                self.guard.finish(error.code);
                return StreamingCall::socket(socket, Vec::new()).fail(&error).await;
            }
        };

        match self.endpoint.handler {
            HandlerFn::Unary(serve) => {
                self.run_unary(serve, body, Responder::socket(&mut socket)).await
            }
            HandlerFn::Stream(serve) => {
                self.run_stream(serve, StreamingCall::socket(socket, body)).await
            }
        }
    }

    /// Waits for the first message of a WebSocket. Returns `None` if the client closes the socket.
    async fn first_message(&self, socket: &mut WebSocket<'_>) -> HandlerResult<Option<Vec<u8>>> {
        self.check_leader()?;
        future::or(async { Ok(socket.receive().await?) }, self.expired()).await
    }

    /// Fails when the client's timeout expires, or the client requires a leader and there is none.
    async fn expired<T>(&self) -> HandlerResult<T> {
        let error = finished(&mut self.deadline.expiry(self.api)).await;
        Err(self.api.explain(error).into())
    }

    #[cfg(feature = "grpc")]
    async fn serve_grpc(self, serve: UnaryFn, grpc: &mut GrpcCall<'_>) -> Result<(), Closed> {
        match grpc.receive().await {
            Ok(None) if grpc.stream.is_stopping() => self.reject_grpc(&ApiError::stopped(), grpc),
            // Treat a missing message as an empty request.
            Ok(body) => {
                self.run_unary(serve, body.unwrap_or_default(), Responder::grpc(grpc)).await
            }
            Err(HandlerError::Api(error)) => self.reject_grpc(&error, grpc),
            Err(HandlerError::Closed) => Err(Closed),
        }
    }

    #[cfg(feature = "grpc")]
    fn reject_grpc(self, error: &ApiError, grpc: &mut GrpcCall<'_>) -> Result<(), Closed> {
        self.guard.finish(error.code);
        grpc.finish(Err(error))
    }

    /// Rejects a client that requires a leader unless this member is current, so that the client
    /// tries another member. A member is current if it receives and applies the cluster's changes.
    fn check_leader(&self) -> ApiResult {
        if self.deadline.requires_leader && !self.api.member.health().is_current() {
            return Err(self.api.explain(Error::NoLeader.into()));
        }
        Ok(())
    }

    /// Rejects calls that a learner does not serve. Its data may be stale, so clients should not
    /// depend on it. If the cluster chooses its voters automatically, learners serve all calls.
    fn check_learner(&self) -> Result<(), Error> {
        if !self.endpoint.serves_on_learners && self.api.member.rejects_clients() {
            return Err(Error::IsLearner);
        }
        Ok(())
    }

    /// Returns after the client's timeout.
    async fn timeout(&self) -> ApiError {
        let error = self.deadline.timeout().await;

        // These calls show when their change begins. A transaction may have none.
        let target = self.endpoint.target;
        let marks_change = target.service == service::KV || self.endpoint.effect == Effect::Cluster;
        let may_apply =
            target.kind == Kind::Write && (!marks_change || self.caller.has_begun_change());
        if may_apply { error.of_unconfirmed_write() } else { error }
    }

    /// Runs a unary handler within the client's timeout, counts its result, and sends the result.
    async fn run_unary(
        self,
        serve: UnaryFn,
        body: Vec<u8>,
        mut responder: Responder<'_, '_>,
    ) -> Result<(), Closed> {
        responder.deadline = self.deadline;
        let result = match self.check_learner() {
            Err(error) => Err(error.into()),
            Ok(()) => {
                let effect = self.endpoint.effect;
                let serving = serve(self.api, self.caller, effect, body, &mut responder);
                let serving = async { self.api.check_each_poll(self.caller, serving).await? };
                // A queued call (a lock or a campaign) handles its own timeout, because it has to
                // leave its queue.
                if self.deadline.has_timeout() && !self.endpoint.is_queued {
                    let timeout = async { Err(self.timeout().await.into()) };
                    future::or(serving, timeout).await
                } else {
                    serving.await
                }
            }
        };

        let code = match &result {
            Ok(()) => Code::Ok,
            Err(HandlerError::Api(error)) => error.code,
            Err(HandlerError::Closed) => Code::Canceled,
        };
        self.guard.finish(code);

        let result = result.map_err(|failure| failure.map(|error| self.api.explain(error)));
        responder.finish(result).await
    }

    /// Runs a stream handler. If the handler fails or the call expires, ends the stream with the
    /// error. The metrics count the call as `Ok` even then, unless the connection was closed.
    async fn run_stream(
        self,
        serve: StreamFn,
        mut call: StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        call.deadline = self.deadline;
        let result = match self.check_learner() {
            Err(error) => Err(error.into()),
            Ok(()) => future::or(serve(self.api, self.caller, &mut call), self.expired()).await,
        };

        let result = match result {
            Ok(()) => Ok(()),
            Err(HandlerError::Api(error)) => call.fail(&error).await,
            Err(HandlerError::Closed) => Err(Closed),
        };

        let code = if result.is_ok() { Code::Ok } else { Code::Canceled };
        self.guard.finish(code);
        result
    }
}
