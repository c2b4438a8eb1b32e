//! Sanitizes untrusted text for output.

/// Joins the lines of a text and replaces control characters, so that the result is safe to print on a terminal.
pub fn one_line(text: &str) -> String {
    let parts: Vec<&str> = text.lines().map(str::trim).filter(|part| !part.is_empty()).collect();
    parts.join("; ").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(one_line("a\n\n  b\x1b[2J\r\nc\td\n"), "a; b [2J; c d");
    }
}
