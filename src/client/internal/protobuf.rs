//! Reads and writes parts of a message in its protobuf form.

use crate::rpc::proto::{self, Malformed, Nested, Wire, Writer};
use crate::rpc::{KeyValueAt, Message};

/// Like `proto::decode`, but fills an empty message. It keeps the fields before an error.
pub fn decode_into(message: &mut impl Message, bytes: &[u8]) -> Result<(), Malformed> {
    proto::merge(message, Nested::outermost(bytes))
}

/// Passes the number and value of each field to `visit`, for a message that has no type here.
pub fn read_fields<'a>(
    bytes: &'a [u8],
    visit: &mut dyn FnMut(u32, Wire<'a>) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    proto::visit_fields(Nested::outermost(bytes), visit)
}

#[doc(hidden)]
impl KeyValueAt<'_> {
    /// Writes the protobuf form up to the bytes of the value, for a caller that sends them itself.
    pub fn put_before_value(&self, out: &mut Writer) {
        out.given_bytes(1, self.key);
        out.given(2, self.create_revision as u64);
        out.given(3, self.mod_revision as u64);
        out.given(4, self.version as u64);
        if !self.value.is_empty() {
            out.begin(5, self.value.len());
        }
    }

    pub fn put_after_value(&self, out: &mut Writer) {
        out.given(6, self.lease as u64);
    }
}
