//! Two checksums that only etcd's files use.

/// The 64-bit FNV-1a hash, which protects bbolt's meta pages.
pub(super) fn fnv1a(bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;

    bytes.iter().fold(OFFSET_BASIS, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME))
}

/// CRC-32C (Castagnoli), which `etcdutl snapshot status` prints.
pub(super) struct Crc32c {
    table: [u32; 256],
    state: u32,
}

impl Crc32c {
    pub(super) fn new() -> Crc32c {
        const POLYNOMIAL: u32 = 0x82f6_3b78;

        let shift = |crc: u32| if crc & 1 == 1 { (crc >> 1) ^ POLYNOMIAL } else { crc >> 1 };
        let table = std::array::from_fn(|byte| (0..8).fold(byte as u32, |crc, _| shift(crc)));
        Crc32c { table, state: u32::MAX }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.state = self.table[usize::from(self.state as u8 ^ byte)] ^ (self.state >> 8);
        }
    }

    pub(super) fn value(&self) -> u32 {
        !self.state
    }
}
