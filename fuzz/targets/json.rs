//! Fuzz targets for messages, as JSON and as protobuf.

use solder_client::rpc::*;

/// Decodes a JSON body and checks that the message survives a round trip. The first byte selects
/// the type of the message.
pub fn json_bodies(data: &[u8]) {
    let Some((&choice, body)) = data.split_first() else { return };
    let (reader, _) = READERS[usize::from(choice) % READERS.len()];
    reader(body);
}

/// Like [`json_bodies`], for protobuf.
pub fn proto_messages(data: &[u8]) {
    let Some((&choice, body)) = data.split_first() else { return };
    let (_, reader) = READERS[usize::from(choice) % READERS.len()];
    reader(body);
}

type Reader = fn(&[u8]);

/// The JSON reader and the protobuf reader of each type of message.
const READERS: [(Reader, Reader); 20] = [
    (json::<RangeRequest>, proto::<RangeRequest>),
    (json::<PutRequest>, proto::<PutRequest>),
    (json::<DeleteRangeRequest>, proto::<DeleteRangeRequest>),
    (json::<TxnRequest>, proto::<TxnRequest>),
    (json::<CompactionRequest>, proto::<CompactionRequest>),
    (json_stream::<WatchRequest>, proto::<WatchRequest>),
    (json::<LeaseGrantRequest>, proto::<LeaseGrantRequest>),
    (json::<LeaseRevokeRequest>, proto::<LeaseRevokeRequest>),
    (json::<LeaseTimeToLiveRequest>, proto::<LeaseTimeToLiveRequest>),
    (json::<LeaseLeasesRequest>, proto::<LeaseLeasesRequest>),
    (json_stream::<LeaseKeepAliveRequest>, proto::<LeaseKeepAliveRequest>),
    (json::<MemberAddRequest>, proto::<MemberAddRequest>),
    (json::<MemberUpdateRequest>, proto::<MemberUpdateRequest>),
    (json::<MemberListRequest>, proto::<MemberListRequest>),
    (json::<AlarmRequest>, proto::<AlarmRequest>),
    (json::<DowngradeRequest>, proto::<DowngradeRequest>),
    (json::<HashKVRequest>, proto::<HashKVRequest>),
    (json::<MoveLeaderRequest>, proto::<MoveLeaderRequest>),
    (json::<RangeResponse>, proto::<RangeResponse>),
    (json::<WatchResponse>, proto::<WatchResponse>),
];

fn json<M: Message + Value>(body: &[u8]) {
    match decode::<M>(body) {
        Ok(message) => check_round_trip(&message),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn proto<M: Message + Value>(body: &[u8]) {
    match solder_client::rpc::proto::decode::<M>(body) {
        Ok(message) => {
            let bytes = solder_client::rpc::proto::encode(&message);
            let again: M = solder_client::rpc::proto::decode(&bytes).unwrap();
            assert_eq!(encode(&again), encode(&message), "{bytes:02x?}");
            check_round_trip(&message);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Reads the body of a streaming request, which is a sequence of JSON messages.
fn json_stream<M: Message + Value>(body: &[u8]) {
    let mut failed = false;
    for message in Documents::<M>::new(body) {
        assert!(!failed, "a message after an error");
        match message {
            Ok(message) => check_round_trip(&message),
            Err(_) => failed = true,
        }
    }
}

/// Asserts that an encoded message is decoded as the same message.
pub(super) fn check_round_trip<M: Message + Value>(message: &M) {
    let bytes = encode(message);
    let again: M = decode(&bytes)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&bytes)));
    assert_eq!(encode(&again), bytes, "{}", String::from_utf8_lossy(&bytes));
}
