//! Determines the path that a name had when it was unlinked.
//!
//! The unlink record has the name and the directory. The directories above may have been renamed or removed
//! since the unlink. For such a directory, the first rename or removal after the unlink shows the name that
//! it had. Every other directory had its present name.
//!
//! The *first pass* of [`super::path_search`] looks the directories up in Lustre, and its second pass
//! resolves the path again with the renames that were logged meanwhile. A *stripe* is the hidden part of a
//! striped directory on one MDT.

use std::collections::BTreeSet;

use coordinatool_policy_api::index::MdtIndex;
use rustc_hash::FxHashMap;

use super::former_names::FormerNames;
use crate::Fid;
use crate::documents::Cursors;
use crate::file::Link;
use crate::paths::{self, MAX_DEPTH};
use crate::ports::{Directory, FormerName, Index, Location, NameLoss, Result};
use crate::time::RecordTime;

/// The present places of directories. `None` if Lustre returned an error.
pub(super) type Directories = FxHashMap<Fid, Option<Directory>>;

#[derive(Debug)]
pub(super) enum Resolution {
    Found(LastPath),
    /// This directory must be looked up in Lustre, because it has not been looked up yet, or has new
    /// changelog records since its lookup.
    NeedsLookup(Fid),
    /// A directory could not be looked up.
    Unreadable,
    /// A directory has been deleted without a changelog record.
    Unknown,
    /// The file belonged to Lustre or to coordinatool.
    Internal,
}

#[derive(Debug)]
pub(super) struct LastPath {
    pub parent: Fid,
    pub path: Vec<u8>,
    /// The changelogs in which a missing record would make the path wrong.
    pub depends_on: Changelogs,
}

#[derive(Debug)]
pub(super) enum Changelogs {
    Of(BTreeSet<MdtIndex>),
    All,
}

impl Changelogs {
    /// Returns whether the readers have seen every record of these changelogs from `time` on.
    pub(super) fn have_no_gap_since(&self, time: RecordTime, cursors: &Cursors) -> bool {
        if cursors.0.is_empty() {
            return false;
        }

        cursors.0.iter().all(|(mdt, cursor)| {
            let is_needed = match self {
                Self::Of(mdts) => mdts.contains(mdt),
                Self::All => true,
            };

            // The changelog of an idle MDT has no record that could prove the absence of a gap. Accept such a
            // changelog, unless the path depends on that MDT, or the changelog is known to have lost records.
            let may_be_idle = match cursor.gapless_since {
                Some(_) => cursor.last_gap.is_none(),
                None => !cursor.user_lost,
            };
            cursor.has_no_gap_since(time) || (may_be_idle && !is_needed)
        })
    }
}

/// The role or the name that an ancestor of an unlinked file had at the time of the unlink.
enum Parent<'a> {
    Root,
    Named(&'a Link),
    /// The parent adds no name to the path, and the search continues at this FID. Either the parent is a
    /// stripe of the directory with this FID, or the parent itself had this FID at the time of the unlink.
    SameAs(Fid),
    /// Like `SameAs`, but the only evidence is the index.
    ProbablyStripeOf(Fid),
    /// The parent belongs to Lustre or to coordinatool.
    Internal,
    Unknown,
}

pub(super) struct Resolver<'a> {
    pub names: &'a FormerNames,
    /// The former names that were known in the first pass. For each of these names, all earlier changelog
    /// records of all MDTs have been read. That is not certain for the other entries of `names`.
    pub first_pass_names: &'a FormerNames,
    pub directories: &'a Directories,
    pub index: &'a dyn Index,
}

impl Resolver<'_> {
    /// Walks from the unlinked name up to the root, with the name that each directory had at the time of
    /// `unlink`.
    ///
    /// This makes no call to Lustre. It returns `NeedsLookup` for the first directory that the caller has to
    /// look up, or to look up again, and `Unknown` after `MAX_DEPTH` steps.
    pub(super) fn resolve(&self, unlink: &FormerName) -> Result<Resolution> {
        // If the changelog record of a rename is missing, the path is wrong. A rename is logged by the MDT of
        // the new parent. The path therefore depends on the changelog of every MDT that holds one of its
        // directories.
        let mut mdts = BTreeSet::from([unlink.mdt]);
        let mut has_guessed_stripe = false;

        // `link` is the name of `child` in the directory `link.parent`.
        let mut child = unlink.lost.fid;
        let mut link = unlink.lost.link.clone();
        let mut links_below: Vec<Link> = Vec::new();
        for _ in 0..MAX_DEPTH {
            let directory = match self.directories.get(&link.parent) {
                None => return Ok(Resolution::NeedsLookup(link.parent)),
                Some(None) => return Ok(Resolution::Unreadable),
                Some(Some(directory)) => directory,
            };
            mdts.insert(directory.mdt);

            // A rename whose changelog record was read only after the first pass may have happened after that
            // pass looked up the directories. The lookups must then be repeated.
            let former = self.names.name_at(link.parent, unlink.until);
            if former != self.first_pass_names.name_at(link.parent, unlink.until) {
                return Ok(Resolution::NeedsLookup(link.parent));
            }

            match self.identify_parent(child, &link, &directory.location, former)? {
                Parent::Named(name) => {
                    child = link.parent;
                    links_below.push(std::mem::replace(&mut link, name.clone()));
                }
                Parent::SameAs(fid) => link.parent = fid,
                Parent::ProbablyStripeOf(fid) => {
                    has_guessed_stripe = true;
                    link.parent = fid;
                }
                Parent::Root => {
                    links_below.push(link);
                    let depends_on = if has_guessed_stripe { Changelogs::All } else { Changelogs::Of(mdts) };
                    return Ok(Resolution::Found(join(&links_below, depends_on)));
                }
                Parent::Internal => return Ok(Resolution::Internal),
                Parent::Unknown => return Ok(Resolution::Unknown),
            }
        }
        Ok(Resolution::Unknown)
    }

    /// Determines what the directory `link.parent` was at the time of the unlink. `location` is its present
    /// state, and `former` the first name that it has lost since then.
    fn identify_parent<'n>(
        &'n self,
        child: Fid,
        link: &Link,
        location: &'n Location,
        former: Option<&'n FormerName>,
    ) -> Result<Parent<'n>> {
        Ok(match (location, former) {
            (Location::Root, _) => Parent::Root,
            // The directory has since moved to another MDT with its entries, and had another FID at that
            // time.
            (_, Some(former)) if former.lost.cause == NameLoss::Predecessor => {
                Parent::SameAs(former.lost.link.parent)
            }
            // The directory was renamed or removed after the unlink.
            (_, Some(former)) => Parent::Named(&former.lost.link),
            (Location::Named(present), None) => Parent::Named(present),
            (Location::StripeOf(striped), None) => Parent::SameAs(*striped),
            (Location::Internal, None) => Parent::Internal,
            (Location::Deleted, None) => self.identify_deleted_parent(child, link)?,
        })
    }

    /// Like [`Self::identify_parent`], for a deleted directory that has no changelog record after the unlink.
    fn identify_deleted_parent(&self, child: Fid, link: &Link) -> Result<Parent<'_>> {
        Ok(match self.names.of(link.parent).last() {
            // A directory is removed after its entries, so its removal counts as later than the unlink, even
            // if the clock of its MDT is behind.
            Some(last) if last.lost.cause == NameLoss::DirectoryRemoved => Parent::Named(&last.lost.link),
            Some(_) => Parent::Unknown,
            // A directory that has disappeared without any changelog record may have been a stripe of a
            // striped directory.
            None => {
                self.owner_of_deleted_stripe(child, link)?.map_or(Parent::Unknown, Parent::ProbablyStripeOf)
            }
        })
    }

    /// Returns the striped directory to which the deleted stripe `link.parent` belonged. Lustre deletes
    /// stripes without changelog records. But the index stores the striped directory as the parent of
    /// `child`, provided that it has indexed `child` under the name in `link`.
    fn owner_of_deleted_stripe(&self, child: Fid, link: &Link) -> Result<Option<Fid>> {
        let indexed = match self.index.row(child)? {
            Some(row) => Link { parent: row.entry.parent, name: row.entry.name },
            None => {
                let Some(record) = self.index.deleted_file(child)? else { return Ok(None) };
                let name = paths::split(record.path.as_deref().unwrap_or_default()).1.to_vec();
                Link { parent: record.parent, name }
            }
        };

        let namesakes = self.names.of(child).iter().filter(|former| former.lost.link.name == link.name);
        if indexed.name != link.name || indexed.parent == link.parent || namesakes.count() != 1 {
            return Ok(None);
        }
        Ok(Some(indexed.parent))
    }
}

/// `steps` lead from the file up to the root.
fn join(steps: &[Link], depends_on: Changelogs) -> LastPath {
    let mut path = Vec::new();
    for step in steps.iter().rev() {
        paths::push(&mut path, &step.name);
    }
    LastPath { parent: steps.first().map(|step| step.parent).unwrap_or_default(), path, depends_on }
}
