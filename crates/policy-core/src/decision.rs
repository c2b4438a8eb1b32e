//! Decides whether a rule acts on a file. Runs, previews and explanations all use these functions.

use std::time::Duration;

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::time::{Timestamp, Uptime};
use lustreapi_sys::abi::{HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED};
use serde::Serialize;

use crate::condition::{FileView, Truth};
use crate::deleted::{Accuracy, CopyState, Deleted, Evidence};
use crate::file::{Attributes, Details, Entry, FileType};
use crate::paths::{self, Paths};
use crate::policy::{Action, MdtSetting, Policy, Rule};
use crate::ports::{Index, Result};
use crate::{placement, undelete};

/// How much longer an archive rule waits for a file that is still to be mirrored or migrated. Both actions
/// change the data version, so the file would have to be archived again.
const PLACEMENT_DELAY: Duration = Duration::from_secs(3600);

/// Ordered from the most to the least restrictive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Ineligible(Reason),
    /// The quiet time or grace period ends at this time.
    NotBefore(Timestamp),
    /// The result depends on an unknown attribute. Such a file becomes a candidate, but no action is taken
    /// while the result stays unknown.
    Unknown,
    /// The rule acts on the file now.
    Eligible,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    #[error("it is not a regular file")]
    NotAFile,
    #[error("the file is empty")]
    Empty,
    #[error("the file is released")]
    Released,
    #[error("the file has a current copy")]
    HasCopy,
    #[error("the file has no current copy")]
    LacksCopy,
    #[error("the file has the HSM flag `noarchive`")]
    NoArchive,
    #[error("the file has the HSM flag `norelease`")]
    NoRelease,
    #[error("the file's layout has an unknown format")]
    UnknownLayout,
    #[error("the rule would not change the file's layout")]
    Placed,
    #[error("the file has mirrors, which this rule does not move")]
    Mirrored,
    #[error("the file is not deleted")]
    NotDeleted,
    #[error("the file is deleted")]
    Deleted,
    #[error("the file has moved to another MDT, and still needs its copy")]
    Migrated,
    #[error(
        "no changelog record shows that the file was deleted, and it may have moved to another MDT; if the \
         MDTs have never allowed such moves, set `migrate_hsm_allowed: false`"
    )]
    PossiblyMigrated,
    #[error("the file is being undeleted")]
    Undeleting,
    #[error("the file matches `exclude`")]
    Excluded,
    #[error("the file matches one of the rule's `exemptions`")]
    Exempt,
    #[error("the file does not match the rule's conditions")]
    NoMatch,
    #[error("an earlier rule applies to the file")]
    EarlierRule,
    #[error("the directory is in one of the top levels of the tree, which `keep_levels` protects")]
    TopLevel,
    #[error("the directory is not empty")]
    NotEmpty,
    #[error(
        "a directory above it has a file that is in use, so it may be part of a tree that is still needed"
    )]
    TreeInUse,
    #[error("the owner of the directory could not create it again")]
    OwnerCannotRecreate,
    #[error(
        "the file must be removed as its owner, because it belongs to root or is in a user's sticky \
         directory; but the owner lacks write permission on the file or on the directory"
    )]
    OwnerCannotRemove,
}

/// One rule of a policy at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Decider<'a> {
    pub policy: &'a Policy,
    pub rule: &'a Rule,
    pub now: Timestamp,
}

impl Decider<'_> {
    /// Decides from the index. Looks up the path only if the result depends on it.
    pub fn decide_from_index(&self, entry: &Entry, paths: &mut Paths, index: &dyn Index) -> Result<Verdict> {
        let verdict = self.living(&FileView::indexed(entry));
        if verdict != Verdict::Unknown {
            return Ok(verdict);
        }
        Ok(self.under_indexed_name(entry, paths.of(entry, index)?))
    }

    /// Returns whether the rule may take a file whose waiting time has not ended. Unlike
    /// [`Self::decide_from_index`], this looks up the path of such a file.
    pub(crate) fn may_take_later(&self, entry: &Entry, paths: &mut Paths, index: &dyn Index) -> Result<bool> {
        Ok(!matches!(self.under_indexed_name(entry, paths.of(entry, index)?), Verdict::Ineligible(_)))
    }

    /// Decides for the one name that the index has. A file can have further names, which are unknown here. As
    /// in [`Self::decide_from_lustre`], an archive rule needs any name to match, and every other rule needs
    /// all names to match.
    fn under_indexed_name(&self, entry: &Entry, path: Option<&[u8]>) -> Verdict {
        let verdict = self.living(&FileView { name: Some(&entry.name), path, ..FileView::indexed(entry) });
        match self.rule.action {
            _ if !entry.attributes.has_several_names() => verdict,
            Action::Archive { .. } => verdict.max(Verdict::Unknown),
            _ => verdict.min(Verdict::Unknown),
        }
    }

    /// Decides from the file itself. A file with several names is archived if any name matches. Every other
    /// action needs all names to match.
    pub fn decide_from_lustre(&self, file: &Details) -> Verdict {
        let under = |path| self.living(&FileView::at(path, &file.attributes, Some(&file.xattrs)));
        let verdicts = file.paths.iter().flatten().map(|path| under(Some(path.as_slice())));
        let combined = match self.rule.action {
            Action::Archive { .. } => verdicts.max(),
            _ => verdicts.min(),
        };
        combined.unwrap_or_else(|| under(None))
    }

    /// Decides about the copy of a deleted file. `changes_applied_until` is
    /// [`crate::documents::IndexerState::changes_applied_until`].
    pub fn decide_for_deleted(&self, file: &Deleted, changes_applied_until: Uptime) -> Verdict {
        let Action::Remove { grace } = self.rule.action else { return Verdict::Ineligible(Reason::Deleted) };
        match file.copy {
            CopyState::Absent | CopyState::Undeleted(_) | CopyState::HardLinkOf(_) => {
                return Verdict::Ineligible(Reason::LacksCopy);
            }
            CopyState::Migrated(_) => return Verdict::Ineligible(Reason::Migrated),
            CopyState::Undeleting(_) => return Verdict::Ineligible(Reason::Undeleting),
            CopyState::Kept | CopyState::Removing => {}
        }

        let may_have_moved = self.policy.migrate_hsm_allowed != MdtSetting::Off;
        let verdict = match file.evidence {
            Evidence::Pending => Verdict::Unknown,
            Evidence::Unproven if may_have_moved => Verdict::Ineligible(Reason::PossiblyMigrated),
            _ => self.selects(&FileView::proven(file)),
        };
        // The extra second makes up for the rounding of both uptimes.
        let remaining = file.uptime.plus(grace).plus(Duration::from_secs(1)).since(changes_applied_until);
        self.delayed(verdict, self.now.plus(remaining))
    }

    /// Applies only the conditions of the policy, and ignores the file's HSM state and the waiting times.
    pub fn selects(&self, file: &FileView<'_>) -> Verdict {
        if file.name.is_some_and(undelete::is_hidden_name) {
            return Verdict::Ineligible(Reason::Undeleting);
        }
        let matches = |rule: &Rule| match rule.when.evaluate(file, self.now) {
            Truth::False => Truth::False,
            when => when.min(!rule.unless.evaluate(file, self.now)),
        };
        let own = matches(self.rule);
        if own == Truth::False {
            return Verdict::Ineligible(Reason::NoMatch);
        }
        let excluded = self.policy.exclude.evaluate(file, self.now);
        let taken = self.policy.rules_ahead_of(self.rule).map(matches).max().unwrap_or(Truth::False);
        match (own, excluded, taken) {
            (_, Truth::True, _) => Verdict::Ineligible(Reason::Excluded),
            (_, _, Truth::True) => Verdict::Ineligible(Reason::EarlierRule),
            (Truth::True, Truth::False, Truth::False) => Verdict::Eligible,
            _ => Verdict::Unknown,
        }
    }

    fn living(&self, file: &FileView<'_>) -> Verdict {
        if let Some(reason) = obstacle(&self.rule.action, file.attributes) {
            return Verdict::Ineligible(reason);
        }
        let quiet = match self.rule.action {
            Action::Release { .. } | Action::Remove { .. } => return self.selects(file),
            Action::Purge(ref purge) => return self.purges_file(purge, file),
            Action::Archive { quiet, .. } if self.awaits_placement(file) => {
                quiet.saturating_add(PLACEMENT_DELAY)
            }
            Action::Archive { quiet, .. }
            | Action::Mirror { quiet, .. }
            | Action::Resync { quiet }
            | Action::Evacuate { quiet, .. }
            | Action::Migrate { quiet, .. } => quiet,
        };
        // The quiet time counts from the ctime. Programs such as `tar` set an old mtime, but cannot set the
        // ctime.
        self.delayed(self.selects(file), file.attributes.ctime.plus(quiet))
    }

    fn awaits_placement(&self, file: &FileView<'_>) -> bool {
        self.policy.rules.iter().any(|rule| {
            matches!(
                rule.action,
                Action::Mirror { watermark: None, .. }
                    | Action::Resync { .. }
                    | Action::Migrate { watermark: None, .. }
                    | Action::Evacuate { .. }
            ) && obstacle(&rule.action, file.attributes).is_none()
                && Decider { rule, ..*self }.selects(file) == Verdict::Eligible
        })
    }

    pub(crate) fn delayed(&self, verdict: Verdict, until: Timestamp) -> Verdict {
        if until > self.now { verdict.min(Verdict::NotBefore(until)) } else { verdict }
    }
}

/// Returns why an action is impossible or unnecessary for a living file, whatever the conditions are.
pub fn obstacle(action: &Action, file: &Attributes) -> Option<Reason> {
    let is_archived = file.hsm.state() == HsmState::Archived;
    match action {
        Action::Remove { .. } => Some(Reason::NotDeleted),
        Action::Purge(_) => None,
        _ if file.file_type != FileType::File => Some(Reason::NotAFile),
        _ if file.hsm.has(HS_RELEASED) => Some(Reason::Released),
        // An empty file has objects on its OSTs too, and would be lost with them.
        Action::Evacuate { .. } => layout_obstacle(action, file),
        _ if file.size == 0 => Some(Reason::Empty),
        Action::Archive { .. } if is_archived => Some(Reason::HasCopy),
        Action::Archive { .. } if file.hsm.has(HS_NOARCHIVE) => Some(Reason::NoArchive),
        Action::Archive { .. } => None,
        Action::Release { .. } if !is_archived => Some(Reason::LacksCopy),
        Action::Release { .. } if file.hsm.has(HS_NORELEASE) => Some(Reason::NoRelease),
        Action::Release { .. } => None,
        Action::Mirror { .. } | Action::Resync { .. } | Action::Migrate { .. } => {
            layout_obstacle(action, file)
        }
    }
}

fn layout_obstacle(action: &Action, file: &Attributes) -> Option<Reason> {
    let Some(layout) = &file.layout else { return Some(Reason::UnknownLayout) };
    if placement::next_operation(action, layout).is_some() {
        return None;
    }

    let is_left_behind = |osts| layout.mirrors.iter().any(|mirror| mirror.has_data_on(osts));
    match action {
        Action::Evacuate { osts, .. } if is_left_behind(osts) => Some(Reason::Mirrored),
        _ => Some(Reason::Placed),
    }
}

impl<'a> FileView<'a> {
    /// The index stores one name per file, so the name of a file with hard links counts as unknown.
    pub fn indexed(entry: &'a Entry) -> Self {
        let name = if entry.attributes.has_several_names() { None } else { Some(entry.name.as_slice()) };
        Self { attributes: &entry.attributes, accuracy: Accuracy::Current, name, path: None, xattrs: None }
    }

    pub fn at(
        path: Option<&'a [u8]>,
        attributes: &'a Attributes,
        xattrs: Option<&'a [crate::file::Xattr]>,
    ) -> Self {
        let name = path.map(|path| paths::split(path).1);
        Self { attributes, accuracy: Accuracy::Current, name, path, xattrs }
    }

    /// Shows a deleted file under its recorded path, even if that is not proven.
    pub fn deleted(file: &'a Deleted) -> Self {
        Self { accuracy: file.accuracy, ..Self::at(file.path.as_deref(), &file.attributes, None) }
    }

    /// Returns a deleted file as the rules see it. The path counts as known only if the changelogs prove it,
    /// and the file had no other name.
    pub fn proven(file: &'a Deleted) -> Self {
        let recorded = Self::deleted(file);
        if file.evidence == Evidence::PathProven && !file.attributes.has_several_names() {
            recorded
        } else {
            Self { name: None, path: None, ..recorded }
        }
    }
}

#[cfg(test)]
mod tests;
