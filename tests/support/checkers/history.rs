//! A history in Jepsen's sense: every call that the clients made, with the times of its invocation
//! and its response. It is the input of the [`linearizability`](super::linearizability) checker.
//!
//! A call without a response is *indeterminate*: it may take effect at any time after its
//! invocation, or never.
//!
//! The code that records a history must follow two rules:
//!
//! - Every written value is unique, because the checker identifies a write by its value.
//! - Times come from a counter that advances at every step. Only their order matters. Equal times
//!   count as concurrent, so a coarse clock would hide violations.

use std::fmt;

use solder_base::types::{Bytes, Revision};

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// As in etcd, a serializable read may return stale data. Other reads are linearizable.
    Get {
        key: Bytes,
        at: ReadAt,
        serializable: bool,
    },
    /// Compare-and-swap: puts the value if the key's mod revision is `expected`, and otherwise
    /// reads the key. A key that does not exist has mod revision 0.
    Cas {
        key: Bytes,
        expected: Revision,
        value: Bytes,
    },
    Compact {
        revision: Revision,
    },
}

/// The revision that a read requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAt {
    Latest,
    Revision(Revision),
}

/// The response to an [`Op`].
///
/// `revision` comes from the response header. If the call changed a key, it is the revision of that
/// change. Otherwise, it is the store's latest revision when the call took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Put {
        revision: Revision,
    },
    Delete {
        revision: Revision,
        deleted: bool,
    },
    Get {
        revision: Revision,
        kv: Option<KeyValue>,
    },
    CasSucceeded {
        revision: Revision,
    },
    /// The key did not have the expected mod revision. `kv` is its actual state.
    CasFailed {
        revision: Revision,
        kv: Option<KeyValue>,
    },
    Compact {
        revision: Revision,
    },
    /// The read requested a revision that has been compacted.
    Compacted,
    /// The call definitely failed: it read nothing, and will never take effect.
    Rejected,
}

/// The state of a key that a read returned, with etcd's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub value: Bytes,
    pub mod_revision: Revision,
    pub create_revision: Revision,
    /// The number of puts since the key was created, including the first.
    pub version: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub client: u64,
    pub op: Op,
    pub invoked_at: u64,
    /// `None` if the call is indeterminate.
    pub completion: Option<Completion>,
}

/// A response, and the time at which the client received it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    pub time: u64,
    pub response: Response,
}

/// Identifies a call in its [`History`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(usize);

/// All calls of a run, in order of invocation.
#[derive(Clone, Debug, Default)]
pub struct History {
    calls: Vec<Call>,
}

impl History {
    /// Records a call. Do this before sending the request.
    pub fn invoke(&mut self, client: u64, op: Op, now: u64) -> CallId {
        let previous = self.calls.last().map_or(0, |call| call.invoked_at);
        assert!(now >= previous, "time went backwards from {previous} to {now}");

        self.calls.push(Call { client, op, invoked_at: now, completion: None });
        CallId(self.calls.len() - 1)
    }

    /// Records a call's response. Skip this if the outcome is unknown, as after a timeout.
    pub fn complete(&mut self, id: CallId, response: Response, now: u64) {
        let call = &mut self.calls[id.0];
        assert!(call.completion.is_none(), "completed twice: {call}");
        assert!(call.invoked_at <= now, "completed at {now}, before its invocation: {call}");
        assert!(response.is_valid_for(&call.op), "{response:?} is not a response to {call}");

        call.completion = Some(Completion { time: now, response });
    }

    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    pub fn indeterminate_count(&self) -> usize {
        self.calls.iter().filter(|call| call.completion.is_none()).count()
    }
}

impl Op {
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Op::Put { key, .. }
            | Op::Delete { key }
            | Op::Get { key, .. }
            | Op::Cas { key, .. } => Some(key),
            Op::Compact { .. } => None,
        }
    }

    /// Returns the value that the operation tries to write.
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Op::Put { value, .. } | Op::Cas { value, .. } => Some(value),
            Op::Delete { .. } | Op::Get { .. } | Op::Compact { .. } => None,
        }
    }
}

impl Response {
    /// Returns the revision in the header. Errors have no header.
    pub fn header_revision(&self) -> Option<Revision> {
        match *self {
            Response::Put { revision }
            | Response::Delete { revision, .. }
            | Response::Get { revision, .. }
            | Response::CasSucceeded { revision }
            | Response::CasFailed { revision, .. }
            | Response::Compact { revision } => Some(revision),
            Response::Compacted | Response::Rejected => None,
        }
    }

    /// Returns the revision that the call created, if it changed a key.
    pub fn write_revision(&self) -> Option<Revision> {
        match *self {
            Response::Put { revision }
            | Response::Delete { revision, deleted: true }
            | Response::CasSucceeded { revision } => Some(revision),
            _ => None,
        }
    }

    /// Returns the state of the key, if the call read the key and found it.
    pub fn key_value(&self) -> Option<&KeyValue> {
        match self {
            Response::Get { kv, .. } | Response::CasFailed { kv, .. } => kv.as_ref(),
            _ => None,
        }
    }

    fn is_valid_for(&self, op: &Op) -> bool {
        match self {
            Response::Put { .. } => matches!(op, Op::Put { .. }),
            Response::Delete { .. } => matches!(op, Op::Delete { .. }),
            Response::Get { .. } => matches!(op, Op::Get { .. }),
            Response::CasSucceeded { .. } | Response::CasFailed { .. } => {
                matches!(op, Op::Cas { .. })
            }
            Response::Compact { .. } => matches!(op, Op::Compact { .. }),
            Response::Compacted => matches!(op, Op::Get { at: ReadAt::Revision(_), .. }),
            Response::Rejected => true,
        }
    }
}

impl Call {
    pub fn response(&self) -> Option<&Response> {
        self.completion.as_ref().map(|completion| &completion.response)
    }

    pub fn is_rejected(&self) -> bool {
        matches!(self.response(), Some(Response::Rejected))
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} at {}: {:?}", self.client, self.invoked_at, self.op)?;
        match &self.completion {
            Some(Completion { time, response }) => write!(f, ", at {time}: {response:?}"),
            None => f.write_str(", indeterminate"),
        }
    }
}
