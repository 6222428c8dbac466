//! Wire formats: decodes requests, and encodes responses as JSON objects, message streams, plain text or errors.

mod answer;
mod ending;
mod errors;
#[cfg(feature = "grpc")]
mod grpc;
mod lines;
pub(crate) mod query;
pub(crate) mod text;

#[cfg(feature = "grpc")]
pub(crate) use self::grpc::Grpc;
pub(crate) use self::{
    answer::{Answer, End, refuse, reply_refusal},
    ending::Ending,
    errors::{Code, Fault, HandlerResult, Refusal, status},
    lines::{Lines, Place, UNBUFFERED},
};
