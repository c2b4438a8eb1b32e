//! Prepares text from users and other programs for the history and the status.

/// Replaces control characters with spaces, and truncates the text.
pub(crate) fn one_line(text: &str, max_chars: usize) -> String {
    text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(max_chars).collect()
}
