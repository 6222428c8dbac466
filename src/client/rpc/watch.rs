//! Messages of the Watch service.
//!
//! A *watch* streams an `Event` for each change of a key or range. One stream can carry several
//! watches, which `watch_id` tells apart. A large response can be split into *fragments*: every
//! part except the last has `fragment` set.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A call under
//!   `streams:` has many responses.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs.
//! - `oneof!`: `Variant(Type) = protobuf number "JSON name"`, for fields of which at most one is
//!   set. A `message enum` is a whole message.

use solder_client_base::types::Bytes;

use super::{EventType, FilterType, KeyValue, ResponseHeader};

calls! { streams:
    "/v3/watch" = BidiStream WATCH.Watch: WatchRequest => WatchResponse;
}

oneof! {
    /// Creates or cancels a watch on a key or range, or requests a progress notification.
    message enum WatchRequest {
        Create(WatchCreateRequest) = 1 "create_request",
        Cancel(WatchCancelRequest) = 2 "cancel_request",
        Progress(WatchProgressRequest) = 3 "progress_request",
    }
}

message! { exhaustive:
    pub struct WatchCreateRequest {
        key: Bytes = 1,
        range_end: Bytes = 2,
        /// The first revision to report. 0 starts with the next change.
        start_revision: i64 = 3,
        progress_notify: bool = 4,
        filters: Vec<FilterType> = 5,
        prev_kv: bool = 6,
        watch_id: i64 = 7,
        fragment: bool = 8,
    }

    pub struct WatchCancelRequest {
        watch_id: i64 = 1,
    }

    pub struct WatchProgressRequest {}

    pub struct WatchResponse {
        header: Option<ResponseHeader> = 1,
        watch_id: i64 = 2,
        created: bool = 3,
        canceled: bool = 4,
        compact_revision: i64 = 5,
        cancel_reason: String = 6,
        fragment: bool = 7,
        events: Vec<Event> = 11,
    }

    pub struct Event {
        kind: EventType = 1 "type",
        kv: Option<KeyValue> = 2,
        prev_kv: Option<KeyValue> = 3,
    }
}
