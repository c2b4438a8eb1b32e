//! Describes a rule in one line.

use coordinatool_base::duration::span;

use crate::condition::Condition;
use crate::file::ArchiveId;
use crate::policy::{Action, Rule, Watermark};
use crate::purge::{InodeWatermark, Purge};

impl Rule {
    /// Returns a text such as `archive files that are unchanged for 1 h, if size > 1MiB`.
    pub fn description(&self) -> String {
        let mut parts = vec![action(&self.action)];
        parts.extend(self.action.watermark().map(watermark));
        if self.when != Condition::Constant(true) {
            parts.push(format!("if {}", self.when));
        }
        if self.unless != Condition::Constant(false) {
            parts.push(format!("unless {}", self.unless));
        }
        parts.join(", ")
    }
}

fn action(action: &Action) -> String {
    let files = |quiet| format!("files that are unchanged for {}", span(quiet));
    match action {
        Action::Archive { quiet, archive: ArchiveId::UNSPECIFIED, .. } => {
            format!("archive {}", files(*quiet))
        }
        Action::Archive { quiet, archive, .. } => {
            format!("archive {} to archive {}", files(*quiet), archive.0)
        }
        Action::Release { .. } => "release archived files".to_owned(),
        Action::Remove { grace } => {
            format!("remove a file's copies {} after the file is deleted", span(*grace))
        }
        Action::Mirror { quiet, pools, drop_others, watermark } => {
            let pools: Vec<_> = pools.iter().map(|pool| pool.as_deref().unwrap_or("any pool")).collect();
            if watermark.is_some() {
                let pools = pools.join(" and ");
                return format!("drop mirrors of {}, but keep up-to-date mirrors on {pools}", files(*quiet));
            }
            let others = if *drop_others { ", and drop their other mirrors" } else { "" };
            format!("mirror {} on {}{others}", files(*quiet), pools.join(" and "))
        }
        Action::Resync { quiet } => format!("resync the stale mirrors of {}", files(*quiet)),
        Action::Migrate { quiet, pool, .. } => format!("migrate {} to the pool {pool}", files(*quiet)),
        Action::Evacuate { quiet, osts } => {
            let osts: Vec<_> = osts.iter().map(|ost| format!("OST{:04x}", ost.0)).collect();
            format!("migrate {} off {} within their pools", files(*quiet), osts.join(" and "))
        }
        Action::Purge(settings) => purge(settings),
    }
}

fn purge(purge: &Purge) -> String {
    let mut parts = Vec::new();
    if let Some(age) = purge.age {
        parts.push(format!(
            "purge files that are {} for {}, after a notice of {}",
            if purge.ignore_atime { "unchanged" } else { "unused" },
            span(age),
            span(purge.notice)
        ));
    }
    if !purge.quarantine.is_zero() {
        parts.push(format!("with a quarantine of {}", span(purge.quarantine)));
    }
    if let Some(age) = purge.empty_directories {
        parts.push(format!("remove directories that are empty for {}", span(age)));
    }
    if let Some(InodeWatermark { high, low }) = purge.inode_watermark {
        parts.push(format!("when {high} of the inodes are used, down to {low}"));
    }
    parts.join(", ")
}

fn watermark(watermark: &Watermark) -> String {
    let space = match (&watermark.pool, watermark.per_ost) {
        (None, false) => "the file system".to_owned(),
        (None, true) => "an OST".to_owned(),
        (Some(pool), false) => format!("the pool {pool}"),
        (Some(pool), true) => format!("an OST of the pool {pool}"),
    };
    format!("when {space} is {}% full, down to {}%", watermark.high_percent, watermark.low_percent)
}
