//! The sentences that `ctool status`, `ctool doctor` and `ctool policy status` share.

use coordinatool_base::duration::span;
use coordinatool_base::text::{count, size};

use super::Status;

impl Status {
    pub fn describe_headline(&self) -> String {
        if let Some(text) = self.describe_purge_only_site() {
            return text;
        }

        let Some(headline) = &self.headline else {
            return "the amount of data without a current copy is not known yet".to_owned();
        };
        let unarchived = headline.unarchived;
        let mut text = format!(
            "{} in {} without a current copy",
            size(unarchived.amount.bytes),
            count(unarchived.amount.files, "file")
        );
        if let Some(oldest) = unarchived.oldest {
            text += &format!(", the oldest for {}", span(headline.time.since(oldest.since)));
        }
        let uncovered_bytes = unarchived.amount.bytes.saturating_sub(headline.covered.amount.bytes);
        if uncovered_bytes > 0 {
            text += &format!("; no archive rule covers {} of this data", size(uncovered_bytes));
        }
        if !headline.complete {
            text += " (from an INCOMPLETE index)";
        }
        text
    }

    /// Describes a file system that is purged but not archived. Its files are not meant to have copies.
    fn describe_purge_only_site(&self) -> Option<String> {
        let purges: Vec<_> = self.rules.iter().filter_map(|rule| rule.state.purge.as_ref()).collect();
        if purges.is_empty() || self.rules.iter().any(|rule| rule.action == "archive") {
            return None;
        }

        let files = purges.iter().map(|purge| purge.listed.files).sum();
        let bytes = purges.iter().map(|purge| purge.listed.bytes).fold(0, u64::saturating_add);
        Some(format!("{} in {} listed for purging", size(bytes), count(files, "file")))
    }

    pub fn describe_engine(&self) -> String {
        let engine = &self.engine;
        let role = match &engine.standby {
            Some(reason) => &format!("STANDBY ({reason})"),
            None if self.index.is_none() => "NOT ACTIVE",
            None if self.paused => "PAUSED",
            None => "active",
        };
        format!(
            "{role} on {}, version {}, up {}",
            engine.host,
            engine.version,
            span(self.time.since(engine.started))
        )
    }
}
