//! Fuzz targets for messages, as JSON and as protobuf.

use solder_client::rpc::*;

/// Decodes a JSON body and checks that the message survives a round trip. The first byte selects
/// the type of the message.
pub fn json_bodies(data: &[u8]) {
    let Some((&choice, body)) = data.split_first() else { return };
    let (reader, _) = READERS[usize::from(choice) % READERS.len()];
    reader(body);
}

/// The same for protobuf.
pub fn proto_messages(data: &[u8]) {
    let Some((&choice, body)) = data.split_first() else { return };
    let (_, reader) = READERS[usize::from(choice) % READERS.len()];
    reader(body);
}

type Reader = fn(&[u8]);

/// The readers of both forms.
const READERS: [(Reader, Reader); 20] = [
    (one::<RangeRequest>, proto::<RangeRequest>),
    (one::<PutRequest>, proto::<PutRequest>),
    (one::<DeleteRangeRequest>, proto::<DeleteRangeRequest>),
    (one::<TxnRequest>, proto::<TxnRequest>),
    (one::<CompactionRequest>, proto::<CompactionRequest>),
    (all::<WatchRequest>, proto::<WatchRequest>),
    (one::<LeaseGrantRequest>, proto::<LeaseGrantRequest>),
    (one::<LeaseRevokeRequest>, proto::<LeaseRevokeRequest>),
    (one::<LeaseTimeToLiveRequest>, proto::<LeaseTimeToLiveRequest>),
    (one::<LeaseLeasesRequest>, proto::<LeaseLeasesRequest>),
    (all::<LeaseKeepAliveRequest>, proto::<LeaseKeepAliveRequest>),
    (one::<MemberAddRequest>, proto::<MemberAddRequest>),
    (one::<MemberUpdateRequest>, proto::<MemberUpdateRequest>),
    (one::<MemberListRequest>, proto::<MemberListRequest>),
    (one::<AlarmRequest>, proto::<AlarmRequest>),
    (one::<DowngradeRequest>, proto::<DowngradeRequest>),
    (one::<HashKVRequest>, proto::<HashKVRequest>),
    (one::<MoveLeaderRequest>, proto::<MoveLeaderRequest>),
    (one::<RangeResponse>, proto::<RangeResponse>),
    (one::<WatchResponse>, proto::<WatchResponse>),
];

fn one<M: Message + Value>(body: &[u8]) {
    match decode::<M>(body) {
        Ok(message) => check_round_trip(&message),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn proto<M: Message + Value>(body: &[u8]) {
    match solder_client::rpc::proto::decode::<M>(body) {
        Ok(message) => {
            let bytes = solder_client::rpc::proto::encode(&message);
            let again: M = solder_client::rpc::proto::decode(&bytes).expect("it was written here");
            assert_eq!(encode(&again), encode(&message), "{bytes:02x?}");
            check_round_trip(&message);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn all<M: Message + Value>(body: &[u8]) {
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
