//! How requests are read and answers are written: JSON objects, streams of messages, texts, refusals.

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
