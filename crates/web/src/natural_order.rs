//! The order in which people expect names: `oss2` before `oss10`, and `OST000a` before `OST0010`.

/// Target indexes and the parts of a FID are hexadecimal.
const HEXADECIMAL_PREFIXES: [&[u8]; 3] = [b"OST", b"MDT", b"0x"];

/// Compares names without regard to ASCII case, and the numbers in them by value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NaturalKey(Vec<u8>);

impl NaturalKey {
    pub(crate) fn of(name: &str) -> Self {
        let name = name.as_bytes();
        let mut key = Vec::with_capacity(name.len());
        let mut position = 0;
        while let (before, rest @ [first, ..]) = name.split_at(position) {
            let is_hexadecimal = HEXADECIMAL_PREFIXES.iter().any(|prefix| before.ends_with(prefix));
            let is_digit = if is_hexadecimal { u8::is_ascii_hexdigit } else { u8::is_ascii_digit };
            let digits = rest.iter().copied().take_while(is_digit).count();
            if digits == 0 {
                key.push(first.to_ascii_lowercase());
            } else {
                // The length precedes the digits, because a longer number is larger.
                let significant = rest[..digits].iter().skip_while(|digit| **digit == b'0');
                key.extend([b'0', u8::try_from(significant.clone().count()).unwrap_or(u8::MAX)]);
                key.extend(significant.map(u8::to_ascii_lowercase));
            }
            position += digits.max(1);
        }
        Self(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_compared_by_value() {
        for names in [
            "mds1 oss oss2 OSS3 oss09 oss10 oss10a oss99999999999999999999999 ö1",
            "a-MDT0001 a-OST0000 a-OST0009 a-OST000a a-OST0010 a-OST00a0 a-OST0100",
            "host2a host10 host999 host1000",
            "10.1.0.9@o2ib 10.1.0.10@o2ib 10.1.2.1@o2ib",
            "[0x200000401:0x9:0x0] [0x200000401:0xf:0x0] [0x200000401:0x10:0x0]",
        ] {
            assert!(names.split(' ').map(NaturalKey::of).is_sorted_by(|one, next| one < next), "{names}");
        }
    }
}
