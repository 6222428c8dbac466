//! Returns the unused part of the main thread's stack to the system.
//!
//! clap's generated code needs about twice as much stack as the server ever does. The kernel never
//! shrinks a stack, so those pages would be a tenth of an idle server's memory.

use std::ops::Range;
use std::{fs, ptr};

/// The stack that is kept below a local variable of `return_unused_pages`. It covers the rest of
/// that function's frame, and its call to the C library.
const MARGIN_BYTES: usize = 16 << 10;

/// Does nothing on other threads, or without `/proc`.
#[allow(unsafe_code)]
#[inline(never)]
pub(super) fn return_unused_pages() {
    let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let this_frame = (&raw const maps).addr();
    let Some(unused) = unused_pages(&maps, this_frame, rustix::param::page_size()) else { return };

    let start = ptr::without_provenance_mut(unused.start);
    // SAFETY: the pages are in this thread's stack, which grows downwards, and below all live
    // frames. This frame is smaller than the margin, because it is never inlined into a caller.
    let _ = unsafe { libc::madvise(start, unused.len(), libc::MADV_DONTNEED) };
}

/// Returns the pages of the main stack that are well below `frame`, if `frame` is on that stack.
fn unused_pages(maps: &str, frame: usize, page_bytes: usize) -> Option<Range<usize>> {
    let line = maps.lines().find(|line| line.ends_with(" [stack]"))?;
    let (start, end) = line.split(' ').next()?.split_once('-')?;
    let stack = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;

    let unused = stack.start..frame.checked_sub(MARGIN_BYTES)? / page_bytes * page_bytes;
    (stack.contains(&frame) && !unused.is_empty()).then_some(unused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_only_whole_pages_below_a_frame_on_the_main_stack() {
        let maps = "10000-20000 rw-p 00000000 00:00 0   [heap]\n\
                    80000-f0000 rw-p 00000000 00:00 0   [stack]\n";
        let unused = |frame| unused_pages(maps, frame, 0x1000);

        assert_eq!(unused(0xe4321), Some(0x80000..0xe0000));
        assert_eq!(unused(0x82000), None, "the whole stack is in use");
        assert_eq!(unused(0xf8000), None, "the frame belongs to another thread");
    }
}
