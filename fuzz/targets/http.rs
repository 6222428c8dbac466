//! Fuzz targets for the heads and the chunked bodies of HTTP requests.

use std::net::{IpAddr, Ipv4Addr};

use solder_http::{
    BadChunk, BoardIdentity, ChunkedDecoder, OriginGuard, RequestSource, decode_path, decode_query,
    parse_head,
};

const HEAD_BYTES_MAX: usize = 16 * 1024;

/// A board without names or addresses.
struct Nameless;

impl BoardIdentity for Nameless {
    fn has_address(&self, _: IpAddr) -> bool {
        false
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Parses a head. Bytes after it must not change the result, and any part of it must count as
/// incomplete. Its fields must be readable without a panic.
pub fn http_head(data: &[u8]) {
    let whole = parse_head(data, HEAD_BYTES_MAX);
    let Ok(Some(head)) = &whole else { return };
    let length = head.length();
    assert!(length <= data.len().min(HEAD_BYTES_MAX), "{length} bytes of {}", data.len());
    assert_eq!(
        parse_head(&data[..length], HEAD_BYTES_MAX),
        whole,
        "bytes after the head change the result"
    );
    let step = length / 64 + 1;
    for end in (0..length).step_by(step) {
        assert_eq!(
            parse_head(&data[..end], HEAD_BYTES_MAX),
            Ok(None),
            "the first {end} of {length} bytes"
        );
    }
    assert!(!head.method(data).is_empty());
    let (host, origin) = (head.header(data, "Host"), head.header(data, "origin"));
    assert!(
        host.into_iter().chain(origin).all(|value| !value.contains(&b'\n')),
        "{host:?} {origin:?}"
    );
    for to in [Ipv4Addr::LOCALHOST, Ipv4Addr::new(10, 0, 0, 1)] {
        let caller = RequestSource {
            local_ip: to.into(),
            is_tls: data.len().is_multiple_of(2),
            host,
            origin,
            user_agent: head.header(data, "user-agent"),
        };
        if let Err(refusal) = OriginGuard::new(&["board".to_owned()], &[]).check(&caller, &Nameless)
        {
            assert!(!refusal.to_string().is_empty());
        }
    }
    if let Ok(path) = decode_path(head.path(data)) {
        assert!(path.len() <= head.path(data).len());
    }
    // This may fail, but must not panic.
    let _ = head.query(data).map(decode_query);
}

/// Decodes a chunked body. The result must not depend on how the body is split. The first byte of
/// the input sets the size of the pieces.
pub fn http_chunked(data: &[u8]) {
    let Some((&cut, body)) = data.split_first() else { return };
    let whole = read(&[body]);
    let pieces: Vec<&[u8]> = body.chunks(usize::from(cut) + 1).collect();
    assert_eq!(read(&pieces), whole, "in pieces of {}", usize::from(cut) + 1);
}

/// Returns the decoded data, the number of bytes consumed, and whether the body is complete.
fn read(pieces: &[&[u8]]) -> Result<(Vec<u8>, usize, bool), BadChunk> {
    let mut decoder = ChunkedDecoder::default();
    let (mut data, mut consumed, mut ended) = (Vec::new(), 0, false);
    for piece in pieces {
        let mut rest = *piece;
        while !ended && !rest.is_empty() {
            let found = decoder.decode(rest)?;
            assert!(found.consumed > 0 || found.ended, "no progress at {rest:?}");
            assert!(decoder.pending_data() == 0 || !found.ended, "{decoder:?} has ended");
            data.extend_from_slice(&rest[found.data]);
            consumed += found.consumed;
            ended = found.ended;
            rest = &rest[found.consumed..];
        }
    }
    Ok((data, consumed, ended))
}
