//! Collects the errors and warnings about one input file.

use std::collections::BTreeSet;

/// Messages in the order in which they were added, without repetitions.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// A resource or restriction of the input is missing in the result. The import fails.
    pub errors: Vec<String>,
    /// The result differs in a preference or in timing, or needs a manual step.
    pub warnings: Vec<String>,
    seen: BTreeSet<String>,
}

impl Report {
    /// Adds an error, which names the object, the cause and the fix.
    pub fn error(&mut self, message: String) {
        if self.seen.insert(message.clone()) {
            self.errors.push(message);
        }
    }

    pub fn warn(&mut self, message: String) {
        if self.seen.insert(message.clone()) {
            self.warnings.push(message);
        }
    }

    /// Adds an error for a part of the input that the importer does not know. It may be a restriction.
    pub fn unknown(&mut self, part: &str) {
        self.error(format!(
            "{part} is not supported; if it restricts anything, add the restriction by hand, else remove it from the input"
        ));
    }
}
