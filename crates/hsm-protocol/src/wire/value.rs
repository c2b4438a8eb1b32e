//! Lenient JSON value readers that mimic the C coordinatool: a value of the wrong type is not a parse error,
//! and the caller decides how to treat it.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// A JSON value that is expected to be an integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Number {
    /// An integer up to `i64::MAX`.
    Signed(i64),
    /// An integer above `i64::MAX`. The C programs write such values as negative numbers and reject this
    /// form; we accept both.
    Unsigned(u64),
    /// A missing value or a non-integer.
    #[default]
    Other,
}

impl Number {
    /// Returns the 64 bits of a signed or unsigned integer, like jansson's `I` format.
    pub(super) fn as_u64_bits(self) -> Option<u64> {
        match self {
            Self::Signed(value) => Some(value as u64),
            Self::Unsigned(value) => Some(value),
            Self::Other => None,
        }
    }

    /// Returns the value if it fits in `i64`.
    pub(super) fn signed(self) -> Option<i64> {
        match self {
            Self::Signed(value) => Some(value),
            Self::Unsigned(_) | Self::Other => None,
        }
    }

    /// Returns a 32-bit value in signed or unsigned form. The C programs write it as an `int`, so values from
    /// 2^31 arrive as negative numbers.
    pub(super) fn as_u32_bits(self) -> Option<u32> {
        match self {
            Self::Signed(value) => match i32::try_from(value) {
                Ok(value) => Some(value as u32),
                Err(_) => u32::try_from(value).ok(),
            },
            Self::Unsigned(_) | Self::Other => None,
        }
    }

    pub(super) fn is_integer(self) -> bool {
        self != Self::Other
    }
}

/// Reads the JSON types whose methods it overrides. A value of any other type is skipped and yields the
/// default.
pub(super) trait Reader<'de>: Sized {
    type Value: Default;

    fn number(self, _: Number) -> Self::Value {
        Self::Value::default()
    }

    fn string(self, _: &str) -> Self::Value {
        Self::Value::default()
    }

    fn boolean(self, _: bool) -> Self::Value {
        Self::Value::default()
    }

    fn array<A: SeqAccess<'de>>(self, seq: A) -> Result<Self::Value, A::Error> {
        IgnoredAny.visit_seq(seq).map(|_| Self::Value::default())
    }

    fn object<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        IgnoredAny.visit_map(map).map(|_| Self::Value::default())
    }
}

/// Adapts a [`Reader`] to serde, accepting any JSON value.
#[derive(Clone)]
pub(super) struct Any<R>(pub(super) R);

impl<'de, R: Reader<'de>> DeserializeSeed<'de> for Any<R> {
    type Value = R::Value;

    fn deserialize<D: Deserializer<'de>>(self, d: D) -> Result<R::Value, D::Error> {
        d.deserialize_any(self)
    }
}

impl<'de, R: Reader<'de>> Visitor<'de> for Any<R> {
    type Value = R::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<R::Value, E> {
        Ok(R::Value::default())
    }

    fn visit_bool<E>(self, value: bool) -> Result<R::Value, E> {
        Ok(self.0.boolean(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<R::Value, E> {
        Ok(self.0.number(Number::Signed(value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<R::Value, E> {
        Ok(self.0.number(i64::try_from(value).map_or(Number::Unsigned(value), Number::Signed)))
    }

    fn visit_f64<E>(self, value: f64) -> Result<R::Value, E> {
        // serde_json reads the integer `-0` as a float.
        let is_zero = value == 0.0 && value.is_sign_negative();
        Ok(self.0.number(if is_zero { Number::Signed(0) } else { Number::Other }))
    }

    fn visit_str<E>(self, value: &str) -> Result<R::Value, E> {
        Ok(self.0.string(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<R::Value, A::Error> {
        self.0.array(seq)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<R::Value, A::Error> {
        self.0.object(map)
    }
}

/// Reads a [`Number`].
#[derive(Clone)]
pub(super) struct Integer;

impl Reader<'_> for Integer {
    type Value = Number;

    fn number(self, number: Number) -> Number {
        number
    }
}

/// Reads a string. Yields `None` for any other value.
pub(super) struct Text;

impl Reader<'_> for Text {
    type Value = Option<Box<str>>;

    fn string(self, text: &str) -> Self::Value {
        Some(text.into())
    }
}

/// Reads a boolean. Yields `false` for any other value.
pub(super) struct Flag;

impl Reader<'_> for Flag {
    type Value = bool;

    fn boolean(self, value: bool) -> bool {
        value
    }
}

/// Deserializes each array element with the seed `S` and passes it to `F`. Yields whether the value was an
/// array.
pub(super) struct Each<S, F>(pub(super) S, pub(super) F);

impl<'de, S: DeserializeSeed<'de> + Clone, F: FnMut(S::Value)> Reader<'de> for Each<S, F> {
    type Value = bool;

    fn array<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<bool, A::Error> {
        while let Some(element) = seq.next_element_seed(self.0.clone())? {
            (self.1)(element);
        }
        Ok(true)
    }
}

/// A type that is filled from the members of a JSON object. As a [`Reader`], it yields `None` for a
/// non-object.
pub(super) trait Member<'de> {
    /// Consumes the value of `key` from `map`.
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error>;
}

/// An object key, borrowed from the input unless it contains escapes.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, M: Member<'de>> Reader<'de> for M {
    type Value = Option<M>;

    fn object<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Option<M>, A::Error> {
        while let Some(Key(key)) = map.next_key()? {
            self.parse_member(&key, &mut map)?;
        }
        Ok(Some(self))
    }
}

/// Reads the value of a member.
pub(super) fn next<'de, A: MapAccess<'de>, R: Reader<'de>>(
    map: &mut A,
    reader: R,
) -> Result<R::Value, A::Error> {
    map.next_value_seed(Any(reader))
}

/// Skips the value of a member.
pub(super) fn skip<'de, A: MapAccess<'de>>(map: &mut A) -> Result<(), A::Error> {
    map.next_value::<IgnoredAny>().map(drop)
}

/// Parses JSON text that contains exactly one value and no trailing data.
pub(super) fn parse_complete<'de, S: DeserializeSeed<'de>>(
    json: &'de [u8],
    seed: S,
) -> serde_json::Result<S::Value> {
    let mut d = serde_json::Deserializer::from_slice(json);
    let value = seed.deserialize(&mut d)?;
    d.end().map(|()| value)
}
