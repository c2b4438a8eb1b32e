//! Prints messages in HALO's wording.

use coordinatool_ha_model::command::DeniedOperation;
use hyper::StatusCode;

use crate::outcome::Outcome;

/// Prints a message to standard error without the program name, as HALO does.
pub(crate) fn print_unprefixed(message: &str) {
    use std::io::Write;
    // A failed write to standard error cannot be reported.
    let _ = writeln!(std::io::stderr(), "{message}");
}

pub(crate) fn fail(message: &str) -> Outcome {
    print_unprefixed(message);
    Outcome::Failed
}

/// Formats a rejection as HALO's error sentence.
pub(crate) fn refusal(verb: &str, subject: &str, status: StatusCode, reason: &str) -> String {
    if status == StatusCode::NOT_FOUND && !matches!(verb, "manage" | "unmanage") {
        return format!("{}: host not found.", could_not(verb, subject));
    }

    if is_whole_refusal_of_released_manager(reason) {
        return reason.to_owned();
    }

    if verb == "fence" {
        fence_failure(subject, reason)
    } else {
        format!("{}: {reason}", could_not(verb, subject))
    }
}

/// Returns whether `text` is a complete refusal in HALO's wording. Managers of earlier releases send such a
/// refusal without `denied_operation`, so only its first words identify it. HALO defines those words, so they
/// do not change.
fn is_whole_refusal_of_released_manager(text: &str) -> bool {
    text.starts_with("Could not ") || text.starts_with("Will not ")
}

/// Formats the reason why a host was not fenced.
pub(crate) fn fence_failure(host: &str, reason: &str) -> String {
    format!("{}: {reason}", DeniedOperation::Fence { host: host.into() })
}

fn could_not(verb: &str, subject: &str) -> String {
    match verb {
        "manage" | "unmanage" => format!("Could not update '{subject}'"),
        "failback" => format!("Could not perform failback onto '{subject}'"),
        verb => format!("Could not {verb} '{subject}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_use_halos_wording() {
        for (verb, status, reason, wanted) in [
            (
                "fence",
                StatusCode::CONFLICT,
                "Host has already been fenced.",
                "Will not fence 'h1': Host has already been fenced.",
            ),
            (
                "fence",
                StatusCode::CONFLICT,
                "Will not fence 'h1': Partner is deactivated.",
                "Will not fence 'h1': Partner is deactivated.",
            ),
            ("fence", StatusCode::NOT_FOUND, "Host 'h1' not found.", "Could not fence 'h1': host not found."),
            (
                "reset",
                StatusCode::CONFLICT,
                "Host has not been fenced.",
                "Could not reset 'h1': Host has not been fenced.",
            ),
            (
                "failback",
                StatusCode::CONFLICT,
                "Could not perform failback onto 'h1': Host is deactivated. Please activate it before running resources on it.",
                "Could not perform failback onto 'h1': Host is deactivated. Please activate it before running resources on it.",
            ),
            (
                "manage",
                StatusCode::NOT_FOUND,
                "Resource group not found.",
                "Could not update 'h1': Resource group not found.",
            ),
        ] {
            assert_eq!(refusal(verb, "h1", status, reason), wanted);
        }
    }
}
