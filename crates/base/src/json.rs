//! Writes JSON byte for byte like jansson, the JSON library that the C coordinatool uses.

/// Appends `bytes` as a JSON string. Bytes that are not UTF-8 become U+FFFD.
///
/// Escaping follows the default of jansson 2.14: `"`, `\` and bytes below 0x20 are escaped, with short forms
/// where JSON has them and upper-case hexadecimal digits otherwise. All other characters are written
/// unchanged.
pub fn push_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    // Fast path: most strings are printable ASCII and need no escaping.
    if bytes.iter().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\')) {
        out.extend_from_slice(bytes);
    } else {
        push_escaped(out, &String::from_utf8_lossy(bytes));
    }
    out.push(b'"');
}

fn push_escaped(out: &mut Vec<u8>, text: &str) {
    const HEX_DIGITS: &[u8; 16] = b"0123456789ABCDEF";

    let bytes = text.as_bytes();
    let mut copied = 0;
    for (index, byte) in bytes.iter().enumerate() {
        let Some(letter) = escape_letter(*byte) else { continue };
        out.extend_from_slice(&bytes[copied..index]);
        copied = index + 1;

        out.extend_from_slice(&[b'\\', letter]);
        if letter == b'u' {
            let high = HEX_DIGITS[usize::from(byte >> 4)];
            let low = HEX_DIGITS[usize::from(byte & 15)];
            out.extend_from_slice(&[b'0', b'0', high, low]);
        }
    }
    out.extend_from_slice(&bytes[copied..]);
}

/// Returns the character that follows the backslash, or `None` if the byte needs no escape.
fn escape_letter(byte: u8) -> Option<u8> {
    match byte {
        b'"' | b'\\' => Some(byte),
        0x08 => Some(b'b'),
        0x0c => Some(b'f'),
        b'\n' => Some(b'n'),
        b'\r' => Some(b'r'),
        b'\t' => Some(b't'),
        0..0x20 => Some(b'u'),
        _ => None,
    }
}

/// Appends an integer in decimal.
#[inline]
pub fn push_int(out: &mut Vec<u8>, value: i64) {
    if let digit @ 0..=9 = value {
        return out.push(b'0' + digit as u8);
    }
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Appends an array with the separator of the mover protocol (`", "`). `push` appends one element.
pub fn push_array<T>(out: &mut Vec<u8>, elements: &[T], mut push: impl FnMut(&T, &mut Vec<u8>)) {
    out.push(b'[');
    for (i, element) in elements.iter().enumerate() {
        if i > 0 {
            out.extend_from_slice(b", ");
        }
        push(element, out);
    }
    out.push(b']');
}

/// Appends the members of a JSON object, with or without a space after each separator.
#[derive(Debug)]
pub struct ObjectWriter<'a> {
    out: &'a mut Vec<u8>,
    spaced: bool,
    empty: bool,
}

impl<'a> ObjectWriter<'a> {
    /// Opens an object. With `spaced`, the separators are `", "` and `": "`, as in the mover protocol.
    /// Otherwise they are `","` and `":"`, as in the stores.
    #[inline]
    pub fn new(out: &'a mut Vec<u8>, spaced: bool) -> Self {
        out.push(b'{');
        Self { out, spaced, empty: true }
    }

    /// Continues an open object that already has members.
    #[inline]
    pub fn inside(out: &'a mut Vec<u8>, spaced: bool) -> Self {
        Self { out, spaced, empty: false }
    }

    /// Writes the key of a member, and returns the buffer to which the caller appends the value.
    #[inline]
    pub fn key(&mut self, key: &str) -> &mut Vec<u8> {
        self.separate();
        // The keys that this project uses never need escaping.
        self.out.push(b'"');
        self.out.extend_from_slice(key.as_bytes());
        self.out.extend_from_slice(if self.spaced { b"\": " } else { b"\":" });
        self.out
    }

    /// Appends a comma, unless the object has no members yet.
    #[inline]
    pub fn separate(&mut self) -> &mut Vec<u8> {
        if !self.empty {
            self.out.extend_from_slice(if self.spaced { b", " } else { b"," });
        }
        self.empty = false;
        self.out
    }

    /// Appends a string member.
    #[inline]
    pub fn string(&mut self, key: &str, value: &[u8]) -> &mut Self {
        push_string(self.key(key), value);
        self
    }

    /// Appends an integer member.
    #[inline]
    pub fn int(&mut self, key: &str, value: i64) -> &mut Self {
        push_int(self.key(key), value);
        self
    }

    /// Appends a `u64` member reinterpreted as a signed integer, as the C coordinatool does.
    #[inline]
    pub fn wide(&mut self, key: &str, value: u64) -> &mut Self {
        self.int(key, value as i64)
    }

    /// Appends a string member, unless the value is empty.
    #[inline]
    pub fn string_or_nothing(&mut self, key: &str, value: &[u8]) -> &mut Self {
        if value.is_empty() { self } else { self.string(key, value) }
    }

    /// Appends an integer member, unless the value is zero.
    #[inline]
    pub fn int_or_nothing(&mut self, key: &str, value: i64) -> &mut Self {
        if value == 0 { self } else { self.int(key, value) }
    }

    /// Closes the object.
    #[inline]
    pub fn end(&mut self) {
        self.out.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_jansson_does() {
        let cases: [(&[u8], &str); 8] = [
            (b"", r#""""#),
            (b"tag=n0,cr=job1", r#""tag=n0,cr=job1""#),
            (b"x\0y", r#""x\u0000y""#),
            (b"\"\\/", r#""\"\\/""#),
            (b"\x08\x0c\n\r\t", r#""\b\f\n\r\t""#),
            (b"\x01\x1f\x7f", "\"\\u0001\\u001F\x7f\""),
            ("\u{e9}\u{1f600}\u{2028}".as_bytes(), "\"\u{e9}\u{1f600}\u{2028}\""),
            (b"a\xff\xfeb", "\"a\u{fffd}\u{fffd}b\""),
        ];
        for (bytes, want) in cases {
            let mut out = Vec::new();
            push_string(&mut out, bytes);
            assert_eq!(String::from_utf8(out).unwrap(), want);
        }
    }

    #[test]
    fn integers_print_in_decimal() {
        for value in
            [0, 1, -1, 9, 10, 99, 100, 101, 909, 1000, -1000, 12_345, i64::MAX, i64::MIN, -2147483647]
        {
            let mut out = Vec::new();
            push_int(&mut out, value);
            assert_eq!(String::from_utf8(out).unwrap(), value.to_string());
        }
    }
}
