//! Fuzzes the parsers for request heads and chunked bodies, with input that is assembled from
//! random fragments of HTTP. The parsers must not panic, must give the same result however the
//! input is split, and must accept only unambiguous input.

use fastrand::Rng;
use solder_http::{
    BadChunk, ChunkedDecoder, Framing, RequestHead, decode_path, decode_query, parse_head,
};
use test_support::random;

/// A normal run uses the first third of the seeds, and `--include-ignored` uses all of them.
/// `SEED=N` or `SEEDS=A..B` selects other seeds.
const SEEDS: std::ops::Range<u64> = 0..60_000;
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Valid and invalid parts of a head. A repeated fragment is chosen more often.
const HEAD_FRAGMENTS: &[&str] = &[
    "GET",
    "POST",
    "OPTIONS",
    " ",
    " ",
    "/",
    "*",
    "//a",
    "?b=c",
    "%41",
    "http://a",
    "HTTP/1.1",
    "HTTP/1.0",
    "\r\n",
    "\r\n",
    "\r\n",
    "\r\n\r\n",
    "\r",
    "\n",
    "\0",
    "\t",
    ":",
    ": ",
    "Host",
    "Host: a\r\n",
    "Content-Length: 1\r\n",
    "Content-Length",
    "Transfer-Encoding: chunked\r\n",
    "chunked",
    ",",
    "+5",
    "5",
    // 2^64, which overflows a `u64`.
    "18446744073709551616",
    "Connection: close\r\n",
    "Expect: 100-continue\r\n",
    "Origin: b\r\n",
    "\u{e4}",
    "x",
    "GET / HTTP/1.1\r\nHost: a\r\n",
];

const CHUNK_FRAGMENTS: &[&str] = &[
    "0",
    "1",
    "5",
    "a",
    "ff",
    "\r\n",
    "\r\n",
    "\r\n",
    "\r",
    "\n",
    ";",
    "x=y",
    "0\r\n\r\n",
    "3\r\nabc\r\n",
    "1;q\r\nx\r\n",
    "T: t\r\n",
    ":",
    " ",
    "\0",
    "hello",
    // 2^64 in hex, which overflows a `u64`.
    "10000000000000000",
];

/// Concatenates up to 19 fragments, with an occasional random byte in between.
fn random_input(rng: &mut Rng, fragments: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for _ in 0..rng.usize(..20) {
        bytes.extend_from_slice(fragments[rng.usize(..fragments.len())].as_bytes());
        // The chance is 1 in 64.
        if rng.u8(..) < 4 {
            bytes.push(rng.u8(..));
        }
    }
    bytes
}

/// Guards against a generator that only ever tests the error paths.
fn assert_enough_valid_inputs(valid_count: u64) {
    // These are the seeds that `random::seeds` has iterated over in this run.
    let seeds = random::seed_range(SEEDS);
    let total = seeds.end - seeds.start;
    // A run with a few chosen seeds says nothing about the generator.
    assert!(total < 1000 || valid_count > total / 100, "only {valid_count} inputs were valid");
}

#[test]
fn random_heads_parse_consistently() {
    let mut valid_count = 0;
    for seed in random::seeds(SEEDS) {
        let mut rng = Rng::with_seed(seed);
        let mut input = Vec::new();
        if rng.bool() {
            input.extend(b"GET /a HTTP/1.1\r\nHost: a\r\n");
        }
        input.extend(random_input(&mut rng, HEAD_FRAGMENTS));

        let expected = parse_head(&input, HEAD_BYTES_MAX);
        if let Ok(Some(head)) = &expected {
            valid_count += 1;
            assert_unambiguous(head, &input[..head.length()]);
        }

        // Parse again as if the input arrived byte by byte. `Ok(None)` means "incomplete".
        let mut incremental = Ok(None);
        for length in 0..=input.len() {
            incremental = parse_head(&input[..length], HEAD_BYTES_MAX);
            if incremental != Ok(None) {
                break;
            }
        }
        assert_eq!(incremental, expected, "{}", input.escape_ascii());
    }
    assert_enough_valid_inputs(valid_count);
}

/// Checks an accepted head against a second, naive parser.
fn assert_unambiguous(head: &RequestHead, bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    assert!(text.ends_with("\r\n\r\n"), "{text:?}");
    assert!(!text.replace("\r\n", "").contains(['\r', '\n', '\0']), "{text:?}");

    let mut names = Vec::new();
    for header_line in text.split("\r\n").filter(|line| !line.is_empty()).skip(1) {
        let (name, _value) = header_line.split_once(':').unwrap();
        let name = name.to_lowercase();
        assert!(head.header(bytes, &name).is_some(), "{text:?}");
        names.push(name);
    }

    let count = |wanted: &str| names.iter().filter(|name| *name == wanted).count();
    assert!(count("host") == 1 || (head.is_http_1_0 && count("host") == 0), "{text:?}");
    assert!(count("content-length") + count("transfer-encoding") <= 1, "{text:?}");
    assert_eq!(head.framing == Framing::Chunked, count("transfer-encoding") == 1, "{text:?}");
    assert!(text.contains(head.method(bytes)), "{text:?}");

    // Decoding the path and the query may fail, but must not panic.
    let path = head.path(bytes);
    assert!(path.starts_with('/') || path == "*", "{text:?}");
    let _ = decode_path(path);
    if let Some(query) = head.query(bytes) {
        assert!(text.contains(query), "{text:?}");
        let _ = decode_query(query);
    }
}

#[derive(Debug, PartialEq)]
struct DecodedBody {
    data: Vec<u8>,
    /// The offset in the input at which the body ended, if it is complete.
    end: Option<usize>,
}

/// Decodes a chunked body, giving the decoder at most `read_size` bytes at a time.
fn decode(input: &[u8], read_size: usize) -> Result<DecodedBody, BadChunk> {
    let mut decoder = ChunkedDecoder::default();
    let mut data = Vec::new();
    let mut offset = 0;
    while offset < input.len() {
        let rest = &input[offset..];
        let available = &rest[..read_size.min(rest.len())];
        let step = decoder.decode(available)?;
        data.extend_from_slice(&available[step.data.clone()]);
        offset += step.consumed;
        if step.ended {
            return Ok(DecodedBody { data, end: Some(offset) });
        }
        assert!(step.consumed > 0, "no progress at {offset}: {decoder:?}");
    }
    Ok(DecodedBody { data, end: None })
}

#[test]
fn random_chunked_bodies_decode_consistently() {
    let mut valid_count = 0;
    for seed in random::seeds(SEEDS) {
        let mut rng = Rng::with_seed(seed);
        let input = random_input(&mut rng, CHUNK_FRAGMENTS);

        let expected = decode(&input, usize::MAX);
        if let Ok(DecodedBody { end: Some(_), .. }) = expected {
            valid_count += 1;
        }

        for read_size in [1, 2, 3, 1 + rng.usize(..30)] {
            assert_eq!(decode(&input, read_size), expected, "reads of {read_size}: {input:?}");
        }
    }
    assert_enough_valid_inputs(valid_count);
}

/// Encodes `data` in chunks of random sizes, with chunk extensions and a trailer.
fn encode(rng: &mut Rng, mut data: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    while !data.is_empty() {
        let (chunk, rest) = data.split_at(1 + rng.usize(..data.len()));
        encoded.extend(format!("{:X};e\r\n", chunk.len()).as_bytes());
        encoded.extend(chunk);
        encoded.extend(b"\r\n");
        data = rest;
    }
    encoded.extend(b"000\r\nA: b\r\n\r\n");
    encoded
}

#[test]
fn decodes_valid_chunked_bodies_and_stops_at_the_next_request() {
    for seed in random::seeds(0..1500) {
        let mut rng = Rng::with_seed(seed);
        let length = rng.usize(..2000);
        let data: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
        let mut input = encode(&mut rng, &data);
        let end = Some(input.len());
        input.extend(b"GET /");

        let read_size = 1 + rng.usize(..100);
        assert_eq!(decode(&input, read_size), Ok(DecodedBody { data, end }));
    }
}
