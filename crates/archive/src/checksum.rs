//! CRC-64/NVME of a file, computed from ranges in any order.
//!
//! A CRC without its initial and final inversion is linear: each range contributes its own CRC, multiplied by
//! x to the power of the number of bits that follow it. Zeros contribute nothing, so holes are free.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};

/// The generator polynomial, bit-reflected: the highest bit is the coefficient of x^0.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;
const PREFIX: &str = "crc64nvme:";

/// Entry `n` is x^(8 * 2^n), the factor that appends 2^n zero bytes.
const ZERO_FACTORS: [u64; 64] = {
    let mut factors = [1 << (63 - 8); 64];
    let mut n = 1;
    while n < 64 {
        factors[n] = multiply(factors[n - 1], factors[n - 1]);
        n += 1;
    }
    factors
};

const fn multiply(mut left: u64, mut right: u64) -> u64 {
    let mut product = 0;
    while left != 0 {
        product ^= right * (left >> 63);
        left <<= 1;
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
    }
    product
}

fn append_zeros(crc: u64, bytes: u64) -> u64 {
    (0..64).filter(|bit| (bytes >> bit) & 1 == 1).fold(crc, |crc, bit| multiply(crc, ZERO_FACTORS[bit]))
}

/// Written as `crc64nvme:` and 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checksum(pub u64);

impl Checksum {
    pub fn of(data: &[u8]) -> Self {
        Self(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, data))
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:016x}", self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid checksum {text:?}: expected {PREFIX} and 16 hexadecimal digits")]
pub struct InvalidChecksum {
    text: String,
}

impl FromStr for Checksum {
    type Err = InvalidChecksum;

    fn from_str(text: &str) -> Result<Self, InvalidChecksum> {
        let value = text.strip_prefix(PREFIX).and_then(parse_hex);
        value.map(Self).ok_or_else(|| InvalidChecksum { text: text.to_owned() })
    }
}

/// Parses exactly 16 hexadecimal digits.
pub(crate) fn parse_hex(digits: &str) -> Option<u64> {
    // `from_str_radix` would accept a sign.
    if digits.len() != 16 || digits.starts_with('+') {
        return None;
    }
    u64::from_str_radix(digits, 16).ok()
}

/// Collects the ranges of a file from any number of threads. Ranges that are never added count as zeros.
#[derive(Debug)]
pub struct RangeHasher {
    size: u64,
    crc: AtomicU64,
}

impl RangeHasher {
    pub fn new(size: u64) -> Self {
        Self { size, crc: AtomicU64::new(crc_of_zeros(size)) }
    }

    /// Returns a hasher that already has the first `bytes` of the file, whose checksum is `so_far`.
    pub(crate) fn continuing(size: u64, bytes: u64, so_far: Checksum) -> Self {
        Self { size, crc: AtomicU64::new(!append_zeros(!so_far.0, size - bytes)) }
    }

    /// Adds a range, which must lie within the file and must not overlap an earlier one.
    pub fn add(&self, offset: u64, data: &[u8]) {
        let length = data.len() as u64;
        let linear = Checksum::of(data).0 ^ crc_of_zeros(length);
        let following = self.size.saturating_sub(offset + length);
        self.crc.fetch_xor(append_zeros(linear, following), Ordering::Relaxed);
    }

    pub fn finish(&self) -> Checksum {
        Checksum(self.crc.load(Ordering::Relaxed))
    }
}

fn crc_of_zeros(bytes: u64) -> u64 {
    !append_zeros(u64::MAX, bytes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn matches_the_standard_check_value() {
        assert_eq!("crc64nvme:ae8b14860a799888".parse(), Ok(Checksum::of(b"123456789")));
    }

    proptest! {
        #[test]
        fn ranges_and_holes_give_the_checksum_of_the_whole_file(
            pieces in vec((0..70_000_usize, vec(any::<u8>(), 0..100)), 0..5),
        ) {
            let mut file = Vec::new();
            let mut ranges = Vec::new();
            for (hole, data) in &pieces {
                file.extend_from_slice(&vec![0; *hole]);
                ranges.push((file.len() as u64, data));
                file.extend(data);
            }
            let hasher = RangeHasher::new(file.len() as u64);
            for (offset, data) in ranges.into_iter().rev() {
                hasher.add(offset, data);
            }
            prop_assert_eq!(hasher.finish(), Checksum::of(&file));
        }
    }
}
