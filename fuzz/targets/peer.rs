//! Fuzz targets for bytes from peers, including unauthenticated ones.

use solder_peer::{FRAME_HEADER_BYTES, Frame, GREETING_BYTES, Greeting, Validity};

const FRAME_BYTES_MAX: u32 = 1 << 16;

/// Decodes the first bytes of an unauthenticated peer: a certificate or a greeting. A greeting is
/// also decoded with a valid checksum.
pub fn peer_greeting(data: &[u8]) {
    let _ = Validity::parse(data);
    greeting(data);
    let mut good = data.to_vec();
    if let Ok(length) = Greeting::length(data) {
        good.resize(length, 0);
        let (fields, sum) = good.split_at_mut(length - 4);
        sum.copy_from_slice(&crc32fast::hash(fields).to_le_bytes());
        greeting(&good);
    }
}

fn greeting(bytes: &[u8]) {
    let Ok(greeting) = Greeting::decode(bytes) else { return };
    assert_eq!(Greeting::length(bytes), Ok(bytes.len()), "`length` and `decode` disagree");
    let again = greeting.encode();
    assert_eq!(again.len(), GREETING_BYTES);
    assert_eq!(Greeting::decode(&again), Ok(greeting));
}

/// Decodes the input as a sequence of frames, and as the payload of a single frame with a valid
/// checksum.
pub fn peer_frames(data: &[u8]) {
    let mut rest = data;
    while let Ok(Some((frame, length))) = Frame::decode(rest, FRAME_BYTES_MAX) {
        assert!(
            (FRAME_HEADER_BYTES..=rest.len()).contains(&length),
            "{length} bytes of {}",
            rest.len()
        );
        check_round_trip(&frame);
        rest = &rest[length..];
    }
    let Ok(length) = u32::try_from(data.len()) else { return };
    let good = [&length.to_le_bytes()[..], &crc32fast::hash(data).to_le_bytes(), data].concat();
    if let Ok(Some((frame, _))) = Frame::decode(&good, FRAME_BYTES_MAX) {
        check_round_trip(&frame);
    }
}

/// Asserts that an encoded frame is decoded as the same frame.
fn check_round_trip(frame: &Frame) {
    let mut bytes = Vec::new();
    // The length may differ from the input, which may have encoded numbers with more bytes than
    // necessary. It is never greater.
    frame.encode(&mut bytes, FRAME_BYTES_MAX).expect("a decoded frame is within the limit");
    let (again, length) = Frame::decode(&bytes, FRAME_BYTES_MAX).expect("valid").expect("complete");
    assert_eq!((format!("{again:?}"), length), (format!("{frame:?}"), bytes.len()));
}
