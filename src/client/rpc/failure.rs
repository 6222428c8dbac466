//! Messages for failed calls.

use super::Value;
use super::message::{Field, Form, Message, SeenFields};
use super::slot::{self, Slot};

message! {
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

impl<M: Message + Value> Message for StreamMessage<M> {
    fn member_slot(&mut self, seen: &mut SeenFields<'_>) -> Option<Slot<'_>> {
        self.result.slot_named("result", seen).or_else(|| self.error.slot_named("error", seen))
    }

    fn put_members<F: Form>(&self, out: &mut Vec<u8>) {
        self.result.put_named::<F>("\"result\":", out);
        self.error.put_named::<F>("\"error\":", out);
    }
}

impl<M: Message + Value> Value for StreamMessage<M> {
    fn read<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        slot::read(deserializer)
    }

    fn slot(&mut self) -> Slot<'_> {
        Slot::Object(self)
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
