//! Messages for failed calls.
//!
//! A single call fails with an HTTP error status and a `Failure` as its body. A stream has already
//! sent its status, so each of its lines is a `StreamMessage` that holds a result or a failure.
//!
//! `message!` generates a struct with its JSON and protobuf codecs. `= 1` is a protobuf field
//! number.

use serde::Deserializer;
use serde::de::MapAccess;

use super::Value;
use super::message::{Field, Form, Message};
use super::visitor::{self, JsonMember};

message! { exhaustive:
    /// The body of an error response. etcd's current gateway sends `code` and `message`. Its
    /// previous gateway also sent `error`, which some clients still read.
    pub struct Failure {
        error: String = 1,
        /// The gRPC code.
        code: i32 = 2,
        message: String = 3,
    }
}

/// One line of a stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamMessage<M> {
    pub result: Option<M>,
    /// Set in the last line if the stream failed.
    pub error: Option<Failure>,
}

// `message!` does not support generic types. Only the JSON form is needed.
impl<M: Message + Value> Message for StreamMessage<M> {
    fn read_member<'de, A: MapAccess<'de>>(
        &mut self,
        member: &mut JsonMember<'_, A>,
    ) -> Result<bool, A::Error> {
        if self.result.read_named("result", member)? {
            return Ok(true);
        }
        self.error.read_named("error", member)
    }

    fn put_members<F: Form>(&self, out: &mut Vec<u8>) {
        self.result.put_named::<F>("\"result\":", out);
        self.error.put_named::<F>("\"error\":", out);
    }
}

impl<M: Message + Value> Value for StreamMessage<M> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        visitor::read_message(deserializer)
    }

    fn is_absent(&self) -> bool {
        false
    }

    fn put<F: Form>(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        self.put_members::<F>(out);
        out.push(b'}');
    }
}
