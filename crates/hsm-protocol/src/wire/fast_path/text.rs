//! Tokenizer for the fast path. It handles only the simple JSON forms that most messages use, and returns
//! `None` so that the general parser handles the rest.

use crate::wire::value::Number;

/// A cursor that holds the unparsed input.
pub(super) struct Text<'a>(&'a [u8]);

impl<'a> Text<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        Self(text)
    }

    /// Returns the unparsed input.
    pub(super) fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Consumes `literal` if the input starts with it.
    pub(super) fn consume(&mut self, literal: impl AsRef<[u8]>) -> Option<()> {
        self.0 = self.0.strip_prefix(literal.as_ref())?;
        Some(())
    }

    /// Succeeds if the remaining input is exactly `literal`.
    pub(super) fn consume_last(self, literal: &str) -> Option<()> {
        (self.0 == literal.as_bytes()).then_some(())
    }

    /// Consumes `label` and the integer after it. Always inlined, so that the label is compared as a constant
    /// rather than with `memcmp`.
    #[inline(always)]
    pub(super) fn number(&mut self, label: &str) -> Option<Number> {
        self.consume(label)?;
        self.int().map(Number::Signed)
    }

    /// Consumes a signed 64-bit integer in canonical JSON form.
    #[inline(never)]
    fn int(&mut self) -> Option<i64> {
        // Every 19-digit number fits in a `u64`.
        const MAX_DIGITS: usize = 19;
        let negative = self.0.first() == Some(&b'-');
        let digits = &self.0[usize::from(negative)..];
        let mut value = 0_u64;
        let mut count = 0;
        while let Some(digit) = digits.get(count).filter(|byte| byte.is_ascii_digit()) {
            if count == MAX_DIGITS {
                return None;
            }
            value = value * 10 + u64::from(digit - b'0');
            count += 1;
        }
        if count == 0 || digits[0] == b'0' && (count > 1 || negative) {
            return None;
        }
        self.0 = &digits[count..];
        let value = i64::try_from(value).ok()?;
        Some(if negative { -value } else { value })
    }

    /// Consumes a string that contains no escapes.
    pub(super) fn string(&mut self) -> Option<&'a str> {
        let rest = self.0.strip_prefix(b"\"")?;
        let len = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..0x20))?;
        let (text, rest) = rest.split_at(len);
        self.0 = rest.strip_prefix(b"\"")?;
        std::str::from_utf8(text).ok()
    }
}
