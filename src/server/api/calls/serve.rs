//! The steps that all RPCs share on every transport: read and decode the request, authorize it, run the handler,
//! count the result, and send the response or error.

use futures_lite::future;
use solder_base::types::Error;
use solder_client::rpc::{Call, service};

use super::{
    Answer, Api, Caller, Closed, Code, Fault, Lines, Refusal, Row, ServeInto, Server, Serving, Stream, Unary,
    counters::Running,
};
#[cfg(feature = "grpc")]
use crate::api::forms::Grpc;
use crate::{
    api::forms::{Ending, refuse},
    http::{BodyError, Exchange},
};

/// Decodes and authorizes a unary request, and runs its handler.
pub(super) fn unary<'a, C: ServeInto>(
    api: &'a Api,
    caller: &'a Caller,
    body: Vec<u8>,
    answer: &'a mut Answer<'_, '_>,
) -> Serving<'a> {
    Box::pin(async move {
        let request: C = answer.request(&body)?;
        // Free the body now, because the call may wait for a long time.
        drop(body);
        let served = async {
            api.check(caller, || request.needs()).await?;
            request.serve(api, caller, answer).await
        };
        served.await.map_err(as_in_etcd::<C>)
    })
}

/// Maps the error codes of the lock and election services, which differ from the other services in etcd.
fn as_in_etcd<C: Call>(fault: Fault) -> Fault {
    match C::TARGET.service {
        service::LOCK | service::ELECTION => fault.map(Refusal::of_recipe),
        _ => fault,
    }
}

/// A request whose headers have been read.
struct Request<'a> {
    api: &'a Api,
    row: &'static Row,
    caller: &'a Caller,
    ending: Ending,
    running: Running<'a>,
}

impl Api {
    pub(crate) async fn call(
        &self,
        row: &'static Row,
        caller: &Caller,
        exchange: &mut Exchange<'_>,
    ) -> Result<(), Closed> {
        let is_socket = exchange.wants_websocket();
        if !is_socket && exchange.method() != "POST" {
            return refuse(exchange, &Refusal::METHOD).await;
        }
        let ending = match Ending::of(&exchange.requester()) {
            Ok(ending) => ending,
            Err(refusal) => return refuse(exchange, &refusal).await,
        };
        let request = Request { api: self, row, caller, ending, running: self.counters.start(row.target) };
        // Boxed, so that an idle connection does not reserve memory for these futures.
        if is_socket {
            Box::pin(request.by_socket(exchange)).await
        } else {
            Box::pin(request.by_http(exchange)).await
        }
    }

    /// Serves a call over gRPC.
    #[cfg(feature = "grpc")]
    pub(crate) async fn call_by_grpc(
        &self,
        row: &'static Row,
        caller: &Caller,
        grpc: &mut Grpc<'_>,
    ) -> Result<(), Closed> {
        let ending = match Ending::of(&grpc.stream.requester()) {
            Ok(ending) => ending,
            Err(refusal) => return grpc.end(Err(&refusal)),
        };
        let running = self.counters.start(row.target);
        let request = Request { api: self, row, caller, ending, running };
        if let Err(refusal) = request.check_leader() {
            return request.reject_grpc(&refusal, grpc);
        }
        // Boxed, so that a long-lived watch does not reserve memory for the unary future.
        match row.server {
            Server::Unary(serve) => Box::pin(request.by_grpc(serve, grpc)).await,
            Server::Stream(serve) => {
                grpc.stream.forget_headers();
                Box::pin(request.stream(serve, Lines::grpc(grpc))).await
            }
        }
    }

    async fn body(&self, exchange: &mut Exchange<'_>) -> Result<Result<Vec<u8>, Refusal>, Closed> {
        match exchange.body(self.options.body_bytes_max()).await {
            Ok(body) => Ok(Ok(body)),
            Err(BodyError::Closed) => Err(Closed),
            Err(BodyError::TooLarge { bytes_max }) => {
                let length =
                    exchange.header("content-length").and_then(|text| std::str::from_utf8(text).ok());
                let bytes = length.and_then(|text| text.parse().ok()).unwrap_or(bytes_max.saturating_add(1));
                Ok(Err(Refusal::too_large(bytes / 4 * 3, self.options.message_bytes_max())))
            }
            Err(BodyError::Malformed) => Ok(Err(Refusal::MALFORMED_BODY)),
            Err(BodyError::Busy) => Ok(Err(Refusal::BUSY)),
        }
    }
}

impl Request<'_> {
    async fn by_http(self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let body = match self.check_leader() {
            Ok(()) => self.api.body(exchange).await?,
            Err(refusal) => Err(refusal),
        };
        match (self.row.server, body) {
            (Server::Unary(serve), Ok(body)) => self.answer(serve, body, Answer::http(exchange)).await,
            (Server::Stream(serve), Ok(body)) => {
                // Release the body's memory share: the requests are decoded soon, but the stream may last forever.
                exchange.keep(None);
                self.stream(serve, Lines::http(exchange, body)).await
            }
            (server, Err(refusal)) => {
                self.running.end(refusal.code);
                match server {
                    Server::Unary(_) => refuse(exchange, &refusal).await,
                    Server::Stream(_) => Lines::http(exchange, Vec::new()).fail(&refusal).await,
                }
            }
        }
    }

    /// The first message of the WebSocket takes the place of the body.
    async fn by_socket(self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let mut socket = exchange.websocket(self.api.options.body_bytes_max()).await?;
        if let Err(refusal) = self.check_leader() {
            self.running.end(refusal.code);
            return Lines::socket(socket, Vec::new()).fail(&refusal).await;
        }
        let Some(body) = socket.receive().await? else { return socket.close().await };
        match self.row.server {
            Server::Unary(serve) => self.answer(serve, body, Answer::socket(&mut socket)).await,
            Server::Stream(serve) => self.stream(serve, Lines::socket(socket, body)).await,
        }
    }

    #[cfg(feature = "grpc")]
    async fn by_grpc(self, serve: Unary, grpc: &mut Grpc<'_>) -> Result<(), Closed> {
        match grpc.receive().await {
            Ok(None) if grpc.stream.is_stopping() => self.reject_grpc(&Refusal::STOPPED, grpc),
            // Treat a missing message as an empty request.
            Ok(body) => self.answer(serve, body.unwrap_or_default(), Answer::grpc(grpc)).await,
            Err(Fault::Refused(refusal)) => self.reject_grpc(&refusal, grpc),
            Err(Fault::Closed) => Err(Closed),
        }
    }

    #[cfg(feature = "grpc")]
    fn reject_grpc(self, refusal: &Refusal, grpc: &mut Grpc<'_>) -> Result<(), Closed> {
        self.running.end(refusal.code);
        grpc.end(Err(refusal))
    }

    /// Rejects a client that requires a leader unless this member is current, so that the client tries another member.
    fn check_leader(&self) -> Result<(), Refusal> {
        if self.ending.wants_leader && !self.api.member.health().is_current() {
            Err(self.api.explain(Error::NoLeader.into()))
        } else {
            Ok(())
        }
    }

    /// Rejects calls that a learner does not serve. Its data may be stale, so clients should not depend on it.
    fn check_learner(&self) -> Result<(), Error> {
        let is_refused = !self.row.suits_learners && self.api.member.only_listens();
        if is_refused { Err(Error::IsLearner) } else { Ok(()) }
    }

    async fn answer(self, serve: Unary, body: Vec<u8>, mut answer: Answer<'_, '_>) -> Result<(), Closed> {
        answer.ending = self.ending;
        let result = match self.check_learner() {
            Err(error) => Err(error.into()),
            Ok(()) => {
                let serving = serve(self.api, self.caller, body, &mut answer);
                if self.ending.is_limited() && !self.row.is_turn {
                    // Boxed, because few requests have a timeout.
                    let late = async { Err(self.ending.timeout().await.into()) };
                    Box::pin(future::or(serving, late)).await
                } else {
                    serving.await
                }
            }
        };
        self.running.end(match &result {
            Ok(()) => Code::Ok,
            Err(Fault::Refused(refusal)) => refusal.code,
            Err(Fault::Closed) => Code::Canceled,
        });
        let result = result.map_err(|fault| fault.map(|refusal| self.api.explain(refusal)));
        answer.conclude(result).await
    }

    async fn stream(self, serve: Stream, mut lines: Lines<'_, '_>) -> Result<(), Closed> {
        lines.ending = self.ending;
        let result = match self.check_learner() {
            Err(error) => Err(error.into()),
            Ok(()) => serve(self.api, self.caller, &mut lines).await,
        };
        let result = match result {
            Ok(()) => Ok(()),
            Err(Fault::Refused(refusal)) => lines.fail(&refusal).await,
            Err(Fault::Closed) => Err(Closed),
        };
        self.running.end(if result.is_ok() { Code::Ok } else { Code::Canceled });
        result
    }
}
