//! Collects the errors and warnings about one input file.

use std::collections::BTreeSet;

/// Messages in the order in which they were added, without repetitions.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Each error means that the result lacks a resource or restriction of the input. Any error makes the
    /// import fail.
    pub errors: Vec<String>,
    /// Each warning means that the result differs in a preference or in timing, or needs a manual step.
    pub warnings: Vec<String>,
    seen: BTreeSet<String>,
}

impl Report {
    /// Adds an error, which names the object, the cause and the fix.
    pub(crate) fn error(&mut self, message: String) {
        if self.seen.insert(message.clone()) {
            self.errors.push(message);
        }
    }

    pub(crate) fn warn(&mut self, message: String) {
        if self.seen.insert(message.clone()) {
            self.warnings.push(message);
        }
    }

    /// Adds an error for an unrecognized part of the input, because that part may be a restriction.
    pub(crate) fn error_unsupported(&mut self, part: &str) {
        self.error(format!(
            "{part} is not supported; if it limits what the cluster may do, add the same limit to the \
             generated configuration by hand. Otherwise, remove it from the input"
        ));
    }
}
