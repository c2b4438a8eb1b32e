//! Reads the logs of our programs without depending on their wording.

/// The line with which the daemon, like the C version, announces a port. Scripts read it, so it is fixed.
pub const LISTENING: &str = "Listening ";

/// The line with which the daemon, like the C version, announces that it serves requests.
pub const SERVING: &str = "Starting main loop";

/// Returns the lines that have the field `event="NAME"`.
pub fn events<'a>(log: &'a str, name: &str) -> Vec<&'a str> {
    let wanted = event_field(name);
    log.lines().filter(|line| line.contains(&wanted)).collect()
}

pub(crate) fn event_field(name: &str) -> String {
    format!(" event=\"{name}\"")
}

pub fn has_event(log: &str, name: &str) -> bool {
    !events(log, name).is_empty()
}

/// Returns whether a warning names `subject`, such as a mover or a setting.
pub fn has_warning(log: &str, subject: &str) -> bool {
    log.lines().any(|line| line.contains("WARN") && line.contains(subject))
}

/// Returns whether the log has any warning. The log of a mover has no fields that could tell them apart.
pub fn has_any_warning(log: &str) -> bool {
    log.contains("WARN")
}

/// Returns the value of a field that has no spaces and no quotes.
pub fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.rsplit(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}
