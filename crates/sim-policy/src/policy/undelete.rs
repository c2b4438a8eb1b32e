//! An administrator who undeletes files, and the calls that recreate them.

use std::cell::RefCell;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::{Attributes, Hsm, Link};
use coordinatool_policy_core::ports::{Creation, Error, Lookup, Rebuilder, Result};
use coordinatool_policy_core::undelete::Undeleter;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_RELEASED};

use super::Check;
use super::archives::ArchiveCopy;
use super::checker::Watch;
use super::site::Site;
use super::thread::Thread;
use super::world::World;
use crate::file_system::Inode;

impl World {
    /// Undeletes the file whose record the previous call has read, and then reads a record for the next call.
    /// The record can be outdated by that call, as happens during the undelete of a large tree.
    pub fn undelete_something(&self) {
        // Only one undelete runs at a time.
        let Ok(mut selected) = self.undelete_selection.try_borrow_mut() else { return };
        if let Some(file) = selected.take() {
            let keeps_path = !self.site().rng.one_in(4);
            self.undelete(&file, file.path.as_deref().filter(|_| keeps_path));
        }
        let site = &mut *self.site();
        let mut records: Vec<_> = site.database.deleted.values().collect();
        if !site.rng.one_in(4) {
            records.retain(|file| !matches!(file.copy, CopyState::Absent | CopyState::Undeleted(_)));
        }
        *selected = site.rng.pick(&records).copied().cloned();
    }

    /// Without a path, the file gets an unused name in the root directory.
    pub fn undelete(&self, file: &Deleted, path: Option<&[u8]>) {
        let process = self.site().start_process();
        let unused_name = format!("undeleted-{process:?}");
        self.site().note(format_args!("undeleting {file:?}"));
        self.site().ledger.undeleted.insert(Fid { ver: 0, ..file.fid });
        self.site().revert_copy_to_backup(file);

        let watch = &RefCell::<Watch>::default();
        let thread = &Thread {
            world: self,
            process,
            name: "undelete",
            watch,
            has_foreign_mount: false,
            fault_factor: 4,
        };
        let migrate_hsm_allowed = self.site().rules.migrate_hsm_allowed;
        let undeleter = Undeleter {
            index: thread,
            file_system: thread,
            rebuilder: thread,
            archives: thread,
            changelogs: thread,
            migrate_hsm_allowed,
        };
        self.site().begin_undelete(&mut watch.borrow_mut(), file);
        let result = undeleter.undelete(file, path.unwrap_or(unused_name.as_bytes()));
        let mut site = self.site();
        site.processes.remove(&process);
        site.note(format_args!("undelete of {}: {result:?}", file.fid));
        if let Ok(result) = result {
            site.check_undelete(&watch.borrow(), file, result);
        }
    }
}

impl Site {
    fn resolve(&self, path: &[u8]) -> Result<Link> {
        self.namespace.resolve(path).ok_or_else(no_such_file)
    }
}

fn no_such_file() -> Error {
    Error::Lustre("no such file or directory".to_owned())
}

impl Rebuilder for Thread<'_> {
    fn create(&self, path: &[u8], attributes: &Attributes) -> Result<Creation> {
        self.call("create", Error::Lustre, |site, watch| {
            let link = site.resolve(path)?;
            if site.namespace.target(&link).is_some() {
                return Ok(Creation::NameInUse);
            }
            site.require(
                Check::OnlyEmptyFileIsCreated,
                attributes.size == 0,
                format_args!("undelete replaces data by an empty file"),
            );
            site.check_access(watch, attributes);
            let attributes =
                Attributes { hsm: Hsm::default(), restored: None, reference: None, ..attributes.clone() };
            site.create(link, Inode { attributes, ..Inode::default() });
            Ok(Creation::Created)
        })
    }

    fn create_placeholder(&self, path: &[u8]) -> Result<Fid> {
        self.call("create_placeholder", Error::Lustre, |site, _| {
            let link = site.resolve(path)?;
            site.require(
                Check::PlaceholderIsHidden,
                link.name.starts_with(b"."),
                format_args!("undelete exposes an empty placeholder"),
            );
            let existing = site.namespace.target(&link);
            let fid = existing
                .unwrap_or_else(|| site.create(link, Inode { is_placeholder: true, ..Inode::default() }));
            if !site.namespace.inodes[&fid].is_placeholder {
                return Err(Error::Lustre("file exists".to_owned()));
            }
            site.ledger.last_handled = fid;
            Ok(fid)
        })
    }

    fn discard_placeholder(&self, placeholder: Fid, path: &[u8]) -> Result<()> {
        self.call("discard_placeholder", Error::Lustre, |site, _| {
            let link = site.resolve(path)?;
            let fid = site.namespace.target(&link).ok_or_else(no_such_file)?;
            if fid == placeholder && site.namespace.inodes[&fid].is_placeholder {
                site.report.discarded_placeholders += 1;
                site.require(
                    Check::DiscardedPlaceholderHasNoCopy,
                    !site.copies.contains_key(&fid),
                    format_args!("undelete discards {fid} with its copy"),
                );
                site.remove_tree(fid, &link);
            }
            Ok(())
        })
    }

    fn import(&self, placeholder: Fid, attributes: &Attributes) -> Result<()> {
        self.call("import", Error::Lustre, |site, watch| {
            let inode = site.namespace.inodes.get(&placeholder).ok_or_else(no_such_file)?;
            if !inode.is_placeholder {
                return Ok(());
            }
            site.check_import(placeholder, attributes);
            site.check_access(watch, attributes);
            site.ledger.history.record_first_data(placeholder);
            let content = site.copies.get(&placeholder).map_or(0, |copy| copy.content);
            let reference =
                attributes.reference.or(site.copies.get(&placeholder).map(ArchiveCopy::reference));
            let hsm = Hsm { flags: HS_EXISTS | HS_ARCHIVED | HS_RELEASED, ..attributes.hsm };
            site.update(placeholder, |inode| {
                inode.attributes = Attributes { hsm, restored: None, reference, ..attributes.clone() };
                inode.content = content;
                inode.is_placeholder = false;
            });
            Ok(())
        })
    }

    fn link(&self, fid: Fid, path: &[u8]) -> Result<Creation> {
        let is_linked = self.call("link", Error::Lustre, |site, _| {
            let link = site.resolve(path)?;
            if let Some(existing) = site.namespace.target(&link) {
                return Ok(existing == fid);
            }
            let Lookup::Found(has_data) = site.namespace.read(fid, |inode, _| !inode.is_placeholder) else {
                return Err(no_such_file());
            };
            site.require(
                Check::PublishedFileHasData,
                has_data,
                format_args!("undelete exposes {fid} without its data"),
            );
            site.add_hard_link(fid, link);
            Ok(true)
        })?;
        Ok(if is_linked { Creation::Created } else { Creation::NameInUse })
    }

    /// Links the file to `path` and then unlinks its hidden name, as the production code does.
    fn publish(&self, fid: Fid, hidden: &[u8], path: &[u8]) -> Result<Creation> {
        if self.link(fid, path)? == Creation::NameInUse {
            return Ok(Creation::NameInUse);
        }
        self.call("unlink", Error::Lustre, |site, _| {
            let link = site.resolve(hidden)?;
            if hidden != path && site.namespace.target(&link) == Some(fid) {
                site.remove_tree(fid, &link);
            }
            Ok(Creation::Created)
        })
    }
}
