//! Property tests that compare `KeyRange` with the rules in etcd's API documentation.

use arbtest::arbitrary::{Result, Unstructured};
use arbtest::arbtest;
use solder_base::types::KeyRange;

#[test]
fn range_contains_the_keys_that_etcd_documents() {
    arbtest(|u| {
        let start = arbitrary_key(u)?;
        let end = arbitrary_key(u)?;
        let key = arbitrary_key(u)?;
        let range = KeyRange::new(start.clone(), end.clone());

        let expected = etcd_range_contains(&start, &end, &key);
        assert_eq!(range.contains(&key), expected, "{range:?} and {key:?}");

        if range.is_empty() {
            assert!(!expected, "{range:?} is empty, but contains {key:?}");
        } else {
            assert!(range.contains(&start), "{range:?} is not empty, but lacks its start");
        }
        Ok(())
    });
}

#[test]
fn prefix_contains_the_keys_that_start_with_it() {
    arbtest(|u| {
        let prefix = arbitrary_key(u)?;
        let key = arbitrary_key(u)?;

        // The empty key is invalid, so it does not matter which ranges contain it.
        if !key.is_empty() {
            let range = KeyRange::prefix(&prefix);
            assert_eq!(range.contains(&key), key.starts_with(&prefix), "{range:?} and {key:?}");
        }
        Ok(())
    });
}

/// The rule for `RangeRequest.range_end` in etcd's rpc.proto.
fn etcd_range_contains(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        [] => key == start,
        [0] => key >= start,
        _ => key >= start && key < end,
    }
}

/// Keys are short and use few bytes, so that equal and adjacent keys are common.
fn arbitrary_key(u: &mut Unstructured<'_>) -> Result<Vec<u8>> {
    let length = u.int_in_range(0..=3)?;
    (0..length).map(|_| u.choose(&[0, 1, b'a', 0xff]).copied()).collect()
}
