//! Wire formats: decodes requests, and encodes responses as JSON objects, message streams, plain
//! text or errors.

mod deadline;
mod errors;
mod fixed_errors;
#[cfg(feature = "grpc")]
mod grpc;
pub(crate) mod prometheus;
pub(crate) mod query;
mod responder;
mod shared_timer;
mod streaming;
pub(crate) mod text;

pub(crate) use self::deadline::Deadline;
pub(crate) use self::errors::{ApiError, ApiResult, Code, HandlerError, HandlerResult, status};
#[cfg(feature = "grpc")]
pub(crate) use self::grpc::GrpcCall;
pub(crate) use self::responder::{Interruption, Responder, send_error, send_error_with};
pub(crate) use self::shared_timer::SharedTimer;
pub(crate) use self::streaming::{StreamingCall, UNBUFFERED};
