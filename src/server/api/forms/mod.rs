//! Wire formats: decodes requests, and encodes responses as JSON objects, message streams, plain text or errors.

mod answer;
mod ending;
mod errors;
#[cfg(feature = "grpc")]
mod grpc;
mod lines;
pub(in crate::api) mod query;
pub(in crate::api) mod text;

#[cfg(feature = "grpc")]
pub(in crate::api) use self::grpc::Grpc;
pub(in crate::api) use self::{
    answer::{Answer, End, refuse, reply_refusal},
    ending::Ending,
    errors::{Code, Fault, Refusal, status},
    lines::{Lines, Place, UNBUFFERED},
};
