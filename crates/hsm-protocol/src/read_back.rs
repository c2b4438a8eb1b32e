//! The hint with which the policy engine asks a mover to read its new copies back. It counts only as the last hint
//! of a request, where the engine puts it.

use crate::action::without_nuls;

pub const HINT: &str = "read_back=1";

/// Returns the data of a request without its padding, and without the hint.
pub fn other_hints(data: &[u8]) -> &[u8] {
    let data = without_nuls(data);
    match data.strip_suffix(HINT.as_bytes()) {
        Some([]) => &[],
        Some([others @ .., b',']) => others,
        _ => data,
    }
}

pub fn is_requested(data: &[u8]) -> bool {
    other_hints(data).len() < without_nuls(data).len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_last_hint_counts() {
        for (data, others, requested) in [
            ("read_back=1", "", true),
            ("a=b,read_back=1\0\0", "a=b", true),
            ("a=read_back=1", "a=read_back=1", false),
            ("read_back=1,a=b\0", "read_back=1,a=b", false),
            ("", "", false),
        ] {
            assert_eq!(other_hints(data.as_bytes()), others.as_bytes(), "{data:?}");
            assert_eq!(is_requested(data.as_bytes()), requested, "{data:?}");
        }
    }
}
