//! The fuzz target for the HPACK rewriter, which repairs `:authority` before h2 reads a request.

use solder_http::AuthorityRewriter;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

/// The rewriter gives up on much larger header blocks, at a point that depends on the reads.
const INPUT_BYTES_MAX: usize = 16 << 10;

/// Rewrites a client's frames. The first byte of the input chooses the size of each read.
pub fn http2_authority(data: &[u8]) {
    let Some((&read_size, frames)) = data.split_first() else { return };
    let frames = &frames[..frames.len().min(INPUT_BYTES_MAX)];

    let rewritten = rewrite(frames, usize::MAX);
    assert_only_header_blocks_differ(frames, &rewritten);

    let in_pieces = rewrite(frames, usize::from(read_size) + 1);
    assert_eq!(in_pieces, rewritten, "the result depends on the size of the reads");
    assert_eq!(rewrite(&rewritten, usize::MAX), rewritten, "a repaired value was repaired again");
}

/// Passes the frames through a rewriter, as a connection does.
fn rewrite(frames: &[u8], read_bytes: usize) -> Vec<u8> {
    let input = [PREFACE, frames].concat();
    let mut rewriter = AuthorityRewriter::default();
    let mut pending = Vec::new();
    let mut output = Vec::new();
    for piece in input.chunks(read_bytes) {
        pending.extend_from_slice(piece);
        let done = rewriter.scan(&mut pending);
        output.extend(pending.drain(..done));
    }

    assert!(input.ends_with(&pending), "an incomplete header block was changed");
    output.append(&mut pending);
    output.strip_prefix(PREFACE).expect("the preface is unchanged").to_vec()
}

fn assert_only_header_blocks_differ(original: &[u8], rewritten: &[u8]) {
    let mut start = 0;
    while let Some(head) = original.get(start..start + FRAME_HEAD_BYTES) {
        let payload_bytes = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let end = (start + FRAME_HEAD_BYTES + payload_bytes).min(original.len());

        let has_headers = matches!(head[3], HEADERS | CONTINUATION);
        let fixed_end = if has_headers { start + FRAME_HEAD_BYTES } else { end };
        assert_eq!(original[start..fixed_end], rewritten[start..fixed_end], "at offset {start}");
        start = end;
    }
}
