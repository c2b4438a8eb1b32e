//! Parses `changelog_users` (`mdd_changelog_users_seq_show`, lustre/mdd/mdd_lproc.c).
//!
//! ```text
//! current_index: 12
//! ID    index (idle) mask
//! cl1   10 (327)
//! ```

use coordinatool_observer_api::targets::{Changelog, ChangelogUser};

/// Parses the whole file.
pub fn parse(text: &str) -> Changelog {
    // Lustre 2.12 prints a space instead of the underscore.
    let current_index = text
        .lines()
        .find_map(|line| line.strip_prefix("current_index:").or_else(|| line.strip_prefix("current index:")))
        .and_then(|index| index.trim().parse().ok());
    Changelog { current_index, users: text.lines().filter_map(user).collect() }
}

fn user(line: &str) -> Option<ChangelogUser> {
    let mut words = line.split_ascii_whitespace();
    Some(ChangelogUser {
        id: words.next().filter(|id| id.starts_with("cl"))?.to_owned(),
        index: words.next()?.parse().ok()?,
        idle_seconds: words.next().and_then(|idle| idle.trim_matches(['(', ')']).parse().ok()),
    })
}
