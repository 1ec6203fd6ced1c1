//! Tests that frames decompress to exactly their content, or fail.

use proptest::prelude::*;
use windlass_test_support::Random;

use super::*;

/// Returns bytes that cannot be compressed.
fn noise(length: usize) -> Vec<u8> {
    Random::new(1).bytes(length)
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(0_u8..8, 0..2000)
}

#[test]
fn a_small_change_of_large_content_has_a_small_delta() {
    for (length, budget) in [(1000, 100), (100_000, 200), (200_000, 200), (4 << 20, 2000)] {
        let base = noise(length);
        let mut content = base.clone();
        content.insert(length / 2, 1);
        let delta = compress_delta(&base, &content).unwrap();
        assert!(delta.len() < budget, "{} bytes for a change in {length}", delta.len());
        assert!(decompress_delta(&base, &delta, content.len()).unwrap() == content);
    }
}

#[test]
fn content_above_the_limit_is_refused() {
    let frame = compress(&[0; 100_000]).unwrap();
    assert_eq!(decompress(&frame, 99_999), Err(CompressionError::TooLarge { bytes: 100_000, limit: 99_999 }));
    // The limit also applies if further frames follow the one whose size was checked.
    assert!(matches!(decompress(&frame.repeat(2), 100_000), Err(CompressionError::Damaged(_))));
}

#[test]
fn a_wrong_base_is_detected() {
    // zstd ignores a base that overlaps the content in memory, so each needs its own buffer.
    let delta = compress_delta(&noise(1000), &noise(1000)).unwrap();
    for wrong in [&[0; 1000][..], &[]] {
        assert!(matches!(decompress_delta(wrong, &delta, 1000), Err(CompressionError::Damaged(_))));
    }
}

#[test]
fn the_base_of_one_call_is_not_available_to_the_next() {
    let base = noise(1000);
    let delta = compress_delta(&base, &noise(1000)).unwrap();
    assert_eq!(decompress_delta(&base, &delta, 1000).unwrap(), base);
    assert!(matches!(decompress(&delta, 1000), Err(CompressionError::Damaged(_))));
    assert_eq!(decompress_delta(&base, &delta, 1000).unwrap(), base);
}

#[test]
fn a_base_that_looks_like_a_dictionary_is_plain_content() {
    let base = [DICTIONARY_MAGIC.to_vec(), noise(1000)].concat();
    let delta = compress_delta(&base, &noise(1000)).unwrap();
    assert_eq!(decompress_delta(&base, &delta, 1000).unwrap(), noise(1000));
}

proptest! {
    #[test]
    fn frames_decompress_to_their_content(base in bytes(), content in bytes()) {
        prop_assert_eq!(&decompress(&compress(&content).unwrap(), content.len()).unwrap(), &content);
        let delta = compress_delta(&base, &content).unwrap();
        prop_assert_eq!(decompress_delta(&base, &delta, content.len()).unwrap(), content);
    }

    #[test]
    fn a_damaged_frame_never_has_other_content(base in bytes(), content in bytes(), at: usize, byte: u8) {
        let mut delta = compress_delta(&base, &content).unwrap();
        let at = at % delta.len();
        prop_assert!(decompress_delta(&base, &delta[..at], 4000).is_err());
        delta[at] = byte;
        if let Ok(result) = decompress_delta(&base, &delta, 4000) {
            prop_assert_eq!(result, content);
        }
    }
}
