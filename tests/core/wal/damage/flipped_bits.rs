//! Recovery corrects one flipped bit in a batch, and never mistakes other damage for such a bit.

use fastrand::Rng;
use test_support::sim_disk::Faults;
use test_support::wal::Model;

use super::sample::{APPLIED, BatchLocation, SampleWal};

/// CRC-32's polynomial. Adding it to a payload at any offset leaves the CRC unchanged.
const INVISIBLE_TO_CRC: [u8; 5] = [0x41, 0x06, 0x71, 0xdb, 0x01];

/// Returns a batch that the store lacks, and the offset of a byte in one of its values.
fn needed_value(sample: &SampleWal) -> (&BatchLocation, usize) {
    let batch = sample.batches.iter().find(|batch| batch.bytes.len() > 4500).unwrap();
    (batch, batch.bytes.start + 1000)
}

#[test]
fn corrects_a_bit_with_or_without_a_trailer() {
    for sample in [SampleWal::new(), SampleWal::without_trailers()] {
        for batch in &sample.batches {
            for offset in batch.bytes.clone().step_by(13) {
                let disk =
                    sample.damaged_copy(batch.slot, |file| file[offset] ^= 1 << (offset % 8));
                let recovered = sample.recover(&disk).unwrap();

                assert!(recovered.damage.is_some(), "{offset} in {batch:?}");
                assert_eq!(&Model::from(recovered), sample.content());
            }
        }
    }
}

#[test]
fn a_correction_survives_a_power_cut_at_each_step() {
    let sample = SampleWal::new();
    for step in 1..16 {
        let disk = sample.copy();
        for batch in &sample.batches {
            disk.damage(batch.slot, |file| file[batch.bytes.end - 1] ^= 4);
        }

        disk.set_faults(Faults { operations_until_power_cut: Some(step), ..Faults::default() });
        let _ = sample.recover(&disk);
        disk.crash(&mut Rng::with_seed(step));
        disk.set_faults(Faults::default());

        assert_eq!(&Model::from(sample.recover(&disk).unwrap()), sample.content(), "step {step}");
    }
}

#[test]
fn two_flipped_bits_are_a_loss() {
    for sample in [SampleWal::new(), SampleWal::without_trailers()] {
        let (batch, offset) = needed_value(&sample);
        for distance in 1..=32 {
            let disk = sample.damaged_copy(batch.slot, |file| {
                file[offset] ^= 1;
                file[offset + distance] ^= 1;
            });
            assert!(sample.recover_for_repair(&disk, APPLIED).loss.is_some(), "{distance}");
        }
    }
}

#[test]
fn damage_with_the_crc_of_a_flipped_bit_is_a_loss() {
    let sample = SampleWal::new();
    let (batch, offset) = needed_value(&sample);

    for destroys_trailer in [false, true] {
        let disk = sample.damaged_copy(batch.slot, |file| {
            for (byte, mask) in file[offset..].iter_mut().zip(INVISIBLE_TO_CRC) {
                *byte ^= mask;
            }
            file[batch.bytes.end] ^= u8::from(destroys_trailer);
        });
        assert_eq!(sample.recover(&disk).unwrap().damage, None, "the CRC notices the pattern");

        disk.damage(batch.slot, |file| file[offset] ^= 1);
        assert!(sample.recover_for_repair(&disk, APPLIED).loss.is_some());
    }
}
