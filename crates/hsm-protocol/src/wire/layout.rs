//! Reformats JSON whitespace: compact for stores, spaced like jansson for the wire, and indented for display.

/// Splits JSON text into tokens. Each quoted string is one token, and so is every other non-whitespace byte.
fn tokens(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let start = rest.iter().position(|byte| !matches!(byte, b' ' | b'\t' | b'\n' | b'\r'))?;
        rest = &rest[start..];
        rest.split_off(..if rest[0] == b'"' { string_end(rest) } else { 1 })
    })
}

/// Returns the length, including quotes, of the string at the start of `bytes`, or `bytes.len()` if it is
/// unterminated.
fn string_end(bytes: &[u8]) -> usize {
    let mut i = 1;
    while let Some(skip) = bytes.get(i..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        i += skip;
        if bytes[i] == b'"' {
            return i + 1;
        }
        i += 2;
    }
    bytes.len()
}

/// Returns whether jansson, with the flags that the C programs use, can parse this raw JSON value. It rejects
/// out-of-range numbers, unpaired surrogates and NUL in keys.
pub(super) fn readable_by_c(json: &str) -> bool {
    if serde_json::from_str::<serde_json::Value>(json).is_err() {
        return false;
    }
    let mut number = String::new();
    let mut before: &[u8] = b"";
    for token in tokens(json.as_bytes()) {
        match token {
            [byte @ (b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')] => number.push(char::from(*byte)),
            b":" if serde_json::from_slice::<String>(before).is_ok_and(|key| key.contains('\0')) => {
                return false;
            }
            _ if !integer_fits(&number) => return false,
            _ => number.clear(),
        }
        before = token;
    }
    integer_fits(&number)
}

/// Returns false only if `digits` is an integer that overflows `i64`. `digits` can also be just `e`, because
/// the caller takes the last letter of `true` and `false` for part of a number.
fn integer_fits(digits: &str) -> bool {
    let integer = digits.bytes().any(|b| b.is_ascii_digit()) && !digits.contains(['.', 'e', 'E']);
    !integer || digits.parse::<i64>().is_ok()
}

/// Appends JSON text without whitespace.
pub fn compact(json: &[u8], out: &mut Vec<u8>) {
    tokens(json).for_each(|token| out.extend_from_slice(token));
}

/// Appends a JSON text with one space after each `,` and `:`, as jansson does with no flags.
pub fn spaced(json: &[u8], out: &mut Vec<u8>) {
    for token in tokens(json) {
        out.extend_from_slice(token);
        if matches!(token, b"," | b":") {
            out.push(b' ');
        }
    }
}

/// Appends JSON text indented by two spaces per level, without a final newline. This matches jansson's
/// `JSON_INDENT(2)`, which the C client uses to print replies.
pub fn indented(json: &[u8], out: &mut Vec<u8>) {
    let mut depth = 0_usize;
    let mut follows_opening = false;
    for token in tokens(json) {
        // An opening bracket is followed by a line break unless the object or array is empty.
        if matches!(token, b"}" | b"]") {
            depth = depth.saturating_sub(1);
            if !matches!(out.last(), Some(b'{' | b'[')) {
                start_line(depth, out);
            }
        } else if follows_opening {
            start_line(depth, out);
        }

        out.extend_from_slice(token);
        follows_opening = matches!(token, b"{" | b"[");
        match token {
            b"{" | b"[" => depth += 1,
            b"," => start_line(depth, out),
            b":" => out.push(b' '),
            _ => {}
        }
    }
}

fn start_line(depth: usize, out: &mut Vec<u8>) {
    out.push(b'\n');
    out.resize(out.len() + 2 * depth, b' ');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(layout: fn(&[u8], &mut Vec<u8>), json: &str) -> String {
        let mut out = Vec::new();
        layout(json.as_bytes(), &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn white_space_changes_and_strings_do_not() {
        let json = "{ \"a , : b\\\" c\" :[1 ,2,\n{}] , \"d\\\\\":-1.5e3,\"e\":[ ]}";
        assert_eq!(with(compact, json), r#"{"a , : b\" c":[1,2,{}],"d\\":-1.5e3,"e":[]}"#);
        assert_eq!(with(spaced, json), r#"{"a , : b\" c": [1, 2, {}], "d\\": -1.5e3, "e": []}"#);
        let indented_json = with(indented, json);
        let want =
            "{\n  \"a , : b\\\" c\": [\n    1,\n    2,\n    {}\n  ],\n  \"d\\\\\": -1.5e3,\n  \"e\": []\n}";
        assert_eq!(indented_json, want);
        for text in [with(spaced, json), indented_json] {
            assert_eq!(with(compact, &text), with(compact, json));
        }
    }

    /// Checked against jansson 2.14.
    #[test]
    fn values_that_jansson_rejects_are_detected() {
        let good = [
            "1",
            "-9223372036854775808",
            "[1,true,false,null,1e3,0.5]",
            r#"{"a":"\u0000"}"#,
            r#"{"u0000":1}"#,
            "1E300",
            r#""\ud83d\ude00""#,
        ];
        let bad = [
            "9223372036854775808",
            "[1,99999999999999999999]",
            "1E400",
            r#""\ud800""#,
            r#"{"a\u0000":1}"#,
            "{\"a\":[18446744073709551615]}",
        ];
        for (values, readable) in [(&good[..], true), (&bad, false)] {
            for value in values {
                assert_eq!(readable_by_c(value), readable, "{value}");
            }
        }
    }

    #[test]
    fn invalid_json_does_not_panic() {
        for json in ["", "\"", "\"\\", "}}}]]", "{[", "\"a\\"] {
            for layout in [compact, spaced, indented] {
                with(layout, json);
            }
        }
    }
}
