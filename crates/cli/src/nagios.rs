//! `--nagios`: the output and the exit codes of a monitoring plugin.
//!
//! <https://www.monitoring-plugins.org/doc/guidelines.html>

use std::process::ExitCode;

use coordinatool_alert::Severity;
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::text::one_line;

/// The state of a problem. The most urgent sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Critical,
    /// A check cannot be made.
    Unknown,
    Warning,
}

impl State {
    fn label(self) -> &'static str {
        match self {
            Self::Critical => "CRITICAL",
            Self::Unknown => "UNKNOWN",
            Self::Warning => "WARNING",
        }
    }

    fn exit_code(self) -> u8 {
        match self {
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        }
    }
}

impl From<Severity> for State {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Critical => Self::Critical,
            Severity::Warning => Self::Warning,
        }
    }
}

/// Prints the problems, or `if_healthy` if there is none. Returns the exit code of the most urgent one.
pub(crate) fn report(problems: Vec<(State, String)>, if_healthy: &str) -> ExitCode {
    let (text, exit_code) = render(problems, if_healthy);
    print(&text);
    ExitCode::from(exit_code)
}

/// Reports that nothing could be checked.
pub(crate) fn report_unknown(reason: &str) -> ExitCode {
    report(vec![(State::Unknown, reason.to_owned())], "")
}

/// The first line has the most urgent problem and the performance data. The other problems follow.
fn render(mut problems: Vec<(State, String)>, if_healthy: &str) -> (String, u8) {
    problems.sort_by_key(|(state, _)| *state);
    let count = |wanted| problems.iter().filter(|(state, _)| *state == wanted).count();
    let performance_data = format!("critical={} warning={}", count(State::Critical), count(State::Warning));

    let Some(((worst, first), others)) = problems.split_first() else {
        return (format!("OK: {if_healthy} | {performance_data}\n"), 0);
    };
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
    let mut text = format!("{}{more} | {performance_data}\n", line(*worst, first));
    for (state, problem) in others {
        text += &(line(*state, problem) + "\n");
    }
    (text, worst.exit_code())
}

/// A `|` would start the performance data.
fn line(state: State, problem: &str) -> String {
    format!("{}: {}", state.label(), one_line(problem).replace('|', "/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_urgent_problem_decides() {
        use State::{Critical, Unknown, Warning};
        for (states, exit_code, first_line) in [
            (&[][..], 0, "OK: fine | critical=0 warning=0"),
            (&[Warning], 1, "WARNING: a /; b | critical=0 warning=1"),
            (&[Warning, Unknown], 3, "UNKNOWN: a /; b (and 1 more) | critical=0 warning=1"),
            (&[Warning, Unknown, Critical], 2, "CRITICAL: a /; b (and 2 more) | critical=1 warning=1"),
        ] {
            let problems = states.iter().map(|state| (*state, "a |\nb".to_owned())).collect();
            let (text, code) = render(problems, "fine");
            assert_eq!((text.lines().next().unwrap(), code), (first_line, exit_code));
            assert_eq!(text.lines().count(), states.len().max(1));
        }
    }
}
