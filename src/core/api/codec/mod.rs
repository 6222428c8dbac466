//! Wire formats: decodes requests, and encodes responses as JSON objects, message streams, plain
//! text or errors.

mod deadline;
mod errors;
pub mod event_stream;
mod fixed_errors;
#[cfg(feature = "grpc")]
mod grpc;
pub mod prometheus;
pub mod query;
mod responder;
mod streaming;
pub mod text;

pub use self::deadline::Deadline;
pub use self::errors::{ApiError, ApiResult, Code, HandlerError, HandlerResult, status};
#[cfg(feature = "grpc")]
pub use self::grpc::GrpcCall;
pub use self::responder::{Interruption, Responder, send_error, send_error_with};
pub use self::streaming::{StreamingCall, UNBUFFERED};
