//! The published lists, and the log of purged files.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::ports::{
    Draft, Error, PublishedLists, PurgeEvent, PurgeLists, PurgeLog, Result,
};
use coordinatool_policy_core::purge::ListedFile;
use coordinatool_policy_core::purge::batch::PurgedFile;
use coordinatool_policy_core::{Fid, policy};

use super::Check;
use super::scenario::Rule;
use super::thread::Thread;

/// One line of a list.
#[derive(Debug, Clone, Copy)]
pub struct Listing {
    pub due: Timestamp,
    /// Since when the list has had this line without an interruption.
    pub since_ms: u64,
    /// The rule that has first published the line.
    pub rule: Rule,
}

/// The lists of one rule.
#[derive(Debug, Default)]
pub struct ListDirectory {
    pub lists: BTreeMap<u32, BTreeMap<Fid, Listing>>,
    drafts: BTreeMap<u64, Vec<ListedFile>>,
    markers: BTreeSet<u64>,
}

fn discarded() -> Error {
    Error::Lustre("the draft is gone".to_owned())
}

impl PurgeLists for Thread<'_> {
    fn rules(&self) -> Result<Vec<String>> {
        self.call("list_rules", Error::Lustre, |site, _| Ok(site.lists.keys().cloned().collect()))
    }

    fn withdraw(&self, rule: &str) -> Result<()> {
        self.call("withdraw", Error::Lustre, |site, _| {
            site.lists.remove(rule);
            Ok(())
        })
    }

    fn discard_drafts(&self, rule: &str) -> Result<PublishedLists> {
        self.call("discard_drafts", Error::Lustre, |site, watch| {
            // Each run starts with this call.
            watch.files_of_run = 0;
            let Some(directory) = site.lists.get_mut(rule) else { return Ok(PublishedLists::default()) };
            directory.drafts.clear();
            Ok(PublishedLists {
                owners: directory.lists.keys().copied().collect(),
                markers: directory.markers.clone(),
            })
        })
    }

    fn add_marker(&self, rule: &str, marker: u64) -> Result<()> {
        self.call("add_marker", Error::Lustre, |site, _| {
            site.lists.entry(rule.to_owned()).or_default().markers.insert(marker);
            Ok(())
        })
    }

    fn remove_marker(&self, rule: &str, marker: u64) -> Result<()> {
        self.call("remove_marker", Error::Lustre, |site, _| {
            site.lists.entry(rule.to_owned()).or_default().markers.remove(&marker);
            Ok(())
        })
    }

    fn start_draft(&self, rule: &policy::Rule, owner: u32) -> Result<Draft> {
        self.call("start_draft", Error::Lustre, |site, _| {
            let draft = Draft { rule: rule.name.clone(), owner, id: site.report.calls, is_owner_known: true };
            site.lists.entry(rule.name.clone()).or_default().drafts.insert(draft.id, Vec::new());
            Ok(draft)
        })
    }

    fn append(&self, draft: &Draft, files: &[(ListedFile, Option<Vec<u8>>)]) -> Result<()> {
        self.call("append", Error::Lustre, |site, _| {
            let lines =
                site.lists.get_mut(&draft.rule).and_then(|directory| directory.drafts.get_mut(&draft.id));
            lines.ok_or_else(discarded)?.extend(files.iter().map(|(file, _)| file.clone()));
            Ok(())
        })
    }

    fn publish(&self, draft: &Draft) -> Result<()> {
        self.purge_call("publish", |site, watch| {
            let directory = site.lists.get_mut(&draft.rule).ok_or_else(discarded)?;
            let files = directory.drafts.remove(&draft.id).ok_or_else(discarded)?;
            let earlier = directory.lists.remove(&draft.owner).unwrap_or_default();
            let lines = files.iter().map(|file| {
                let new = Listing { due: file.due, since_ms: site.now_ms, rule: watch.rule };
                (file.fid, earlier.get(&file.fid).copied().filter(|line| line.due == file.due).unwrap_or(new))
            });
            directory.lists.insert(draft.owner, lines.collect());

            site.note(format_args!("the list of {} has {files:?}", draft.owner));
            site.report.lists += 1;
            if !watch.step.is_approved {
                site.require(
                    Check::DryRunListsNothing,
                    files.is_empty(),
                    format_args!("{files:?} are listed"),
                );
            }
            Ok(())
        })
    }
}

impl PurgeLog for Thread<'_> {
    fn write(&self, _: &str, event: PurgeEvent, files: &[&PurgedFile]) -> Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        self.purge_call("log", |_, watch| {
            if event == PurgeEvent::Deleted {
                watch.step.logged_deletions.extend(files.iter().map(|file| file.fid));
            }
            Ok(())
        })
    }
}
