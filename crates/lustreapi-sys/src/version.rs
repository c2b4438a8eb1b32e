//! The version of a Lustre client or target.

/// The major, minor and patch numbers.
pub type Version = [u32; 3];

/// Parses `2.15.8`, and ignores what follows, as in `2.15.8.0` or `2.14.0_ddn168`.
pub fn parse(text: &str) -> Option<Version> {
    let dotted = text.trim().split(|letter: char| letter != '.' && !letter.is_ascii_digit()).next()?;
    let mut numbers = dotted.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_starts_with_three_numbers() {
        for (text, expected) in [
            ("2.15.8\n", Some([2, 15, 8])),
            (" 2.14.55.0", Some([2, 14, 55])),
            ("2.17.57_12_gabcdef0\n", Some([2, 17, 57])),
            ("2.14.0_ddn168\n", Some([2, 14, 0])),
            ("2.14_1", None),
            ("2.x", None),
            ("", None),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
    }
}
