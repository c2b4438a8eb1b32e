//! Formats sizes, counts and untrusted text for output.

/// Joins the lines of a text and replaces control characters, so that the result is safe to print on a
/// terminal.
pub fn one_line(text: &str) -> String {
    let parts: Vec<&str> = text.lines().map(str::trim).filter(|part| !part.is_empty()).collect();
    parts.join("; ").replace(char::is_control, " ")
}

/// Formats a byte count with a binary unit, like `ls -h`.
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut unit = "B";
    for larger_unit in ["KiB", "MiB", "GiB", "TiB", "PiB"] {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = larger_unit;
    }
    if unit == "B" || value >= 10.0 { format!("{value:.0} {unit}") } else { format!("{value:.1} {unit}") }
}

/// Formats a count with its noun: `1 request`, `2 requests`.
pub fn count(number: u64, one: &str) -> String {
    if number == 1 { format!("1 {one}") } else { format!("{number} {one}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(one_line("a\n\n  b\x1b[2J\r\nc\td\n"), "a; b [2J; c d");
    }
}
