//! Classifies JSON text with SIMD instructions, 64 bytes at a time.
//!
//! Most traffic consists of numbers and strings without escapes. In such text, only quotes and brackets
//! determine where an object ends, and a few instructions locate them in a whole block.

use wide::i8x16;

/// Size of a block in bytes.
pub(super) const BLOCK_BYTES: usize = 64;

/// Bit masks for one block, with one bit per byte. The lowest bit is the first byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Block {
    pub(super) quotes: u64,
    pub(super) backslashes: u64,
    /// Opening braces.
    pub(super) braces: u64,
    /// Opening and closing braces and square brackets.
    pub(super) brackets: u64,
    /// Brackets, quotes, digits, spaces and `+,-.:`. Any other byte outside a string requires the
    /// byte-by-byte scanner.
    pub(super) usual: u64,
}

impl Block {
    #[inline]
    pub(super) fn of(bytes: &[u8; BLOCK_BYTES]) -> Self {
        let mut block = Self::default();
        let (parts, _) = bytes.as_chunks::<16>();
        for (i, part) in parts.iter().enumerate() {
            let bytes = i8x16::from_array(part.map(|byte| byte as i8));
            let is = |byte: u8| bytes.simd_eq(i8x16::splat(byte as i8));
            // Setting bit 0x20 maps `[` and `]` to `{` and `}`, so two comparisons find all four.
            let braced = bytes | i8x16::splat(0x20);
            let brackets =
                braced.simd_eq(i8x16::splat(b'{' as i8)) | braced.simd_eq(i8x16::splat(b'}' as i8));
            let from_plus_to_colon =
                bytes.simd_gt(i8x16::splat(b'+' as i8 - 1)) & bytes.simd_lt(i8x16::splat(b':' as i8 + 1));
            let bits = |found: i8x16| u64::from(found.to_bitmask() as u16) << (16 * i);
            block.quotes |= bits(is(b'"'));
            block.backslashes |= bits(is(b'\\'));
            block.braces |= bits(is(b'{'));
            block.brackets |= bits(brackets);
            // Exclude `/`, which is within the range from `+` to `:`.
            block.usual |= bits(from_plus_to_colon) & !bits(is(b'/')) | bits(is(b' '));
        }
        block.usual |= block.quotes | block.brackets;
        block
    }

    /// Returns the mask of bytes inside strings, including the opening quote and excluding the closing quote.
    /// It assumes that no quote is escaped. `inside` is true if the block starts within a string.
    pub(super) fn strings(&self, inside: bool) -> u64 {
        let mut bits = self.quotes;
        for shift in [1, 2, 4, 8, 16, 32] {
            bits ^= bits << shift;
        }
        if inside { !bits } else { bits }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_classified_at_every_position() {
        for byte in 0..=u8::MAX {
            for at in 0..BLOCK_BYTES {
                let mut bytes = [b'x'; BLOCK_BYTES];
                bytes[at] = byte;
                let bit = |what: &[u8]| u64::from(what.contains(&byte)) << at;
                let want = Block {
                    quotes: bit(b"\""),
                    backslashes: bit(b"\\"),
                    braces: bit(b"{"),
                    brackets: bit(b"{}[]"),
                    usual: bit(b"{}[]\"0123456789 +,-.:"),
                };
                assert_eq!(Block::of(&bytes), want, "{byte:#x} at {at}");
            }
        }
    }

    #[test]
    fn strings_go_from_quote_to_quote() {
        let quotes = |places: &[u32]| places.iter().map(|at| 1u64 << at).sum();
        let block = Block { quotes: quotes(&[3, 6, 10]), ..Block::default() };
        assert_eq!(block.strings(false), 0b111 << 3 | u64::MAX << 10);
        assert_eq!(block.strings(true), 0b111 | 0b1111 << 6);
        assert_eq!(Block::default().strings(true), u64::MAX);
        assert_eq!(Block::default().strings(false), 0);
    }
}
