//! The calls that read Lustre. A call that reads several files is not atomic: other events can happen between
//! its reads.

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Details, Entry};
use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::ports::{Directory, Error, FileSystem, Location, Lookup, Result};

use super::namespace::{ROOT, mdt_of};
use super::scenario::{OST_BYTES, PIN_XATTR, POOLS};
use super::thread::Thread;

impl Thread<'_> {
    /// Reads by name, so a concurrent rename can hide an entry or show it twice.
    fn read_directory(&self, directory: Fid, after: &[u8]) -> Result<Vec<Entry>> {
        self.call("list", Error::Lustre, |site, _| {
            site.file_error(directory)?;
            let page_len = site.page_len();
            let mut children: Vec<_> = site.namespace.children(directory).collect();
            children.retain(|(_, link)| link.name.as_slice() > after && !self.has_foreign_mount);
            children.sort_by_key(|(_, link)| &link.name);
            children.truncate(page_len);
            Ok(children.into_iter().map(|(fid, link)| site.namespace.inodes[&fid].entry(fid, link)).collect())
        })
    }
}

impl FileSystem for Thread<'_> {
    fn root(&self) -> Fid {
        ROOT
    }

    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Entry>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        let renames_before = self.world.site().namespace.renames;
        let mut results = Vec::new();
        let mut batch = Vec::new();
        for directory in directories {
            let mut after = Vec::new();
            results.push(loop {
                let entries = match self.read_directory(*directory, &after) {
                    Ok(entries) => entries,
                    Err(error) => break Err(error),
                };
                let Some(last) = entries.last() else { break Ok(()) };
                after.clone_from(&last.name);
                batch.extend(entries);
                if batch.len() >= self.world.site().page_len() {
                    sink(std::mem::take(&mut batch))?;
                }
            });
        }
        sink(batch)?;
        let site = &mut *self.world.site();
        site.report.renames_during_listings += site.namespace.renames - renames_before;
        Ok(results)
    }

    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>> {
        let look_up = |&fid| {
            self.call("look_up", Error::Lustre, |site, watch| {
                site.file_error(fid)?;
                site.observe_look_up(watch, fid);
                if self.has_foreign_mount && fid != ROOT {
                    return Ok(Lookup::Gone);
                }
                site.ledger.last_handled = fid;
                Ok(site.namespace.look_up(fid, |inode| inode.entry(fid, &inode.links[0])))
            })
        };
        fids.iter().map(look_up).collect()
    }

    fn inspect(&self, fids: &[Fid], xattrs: &[String]) -> Vec<Result<Lookup<Details>>> {
        let inspect = |&fid| {
            self.call("inspect", Error::Lustre, |site, watch| {
                site.file_error(fid)?;
                site.observe_inspection(watch, fid);
                Ok(site.namespace.look_up(fid, |inode| {
                    let paths = inode.links.iter().map(|link| site.namespace.path(link));
                    let present = xattrs.iter().filter(|name| inode.is_pinned && *name == PIN_XATTR);
                    Details {
                        fid,
                        attributes: inode.visible_attributes(),
                        paths: (!inode.hides_paths).then(|| paths.collect()),
                        xattrs: present.map(|name| (name.clone(), b"yes".to_vec())).collect(),
                        allocated_bytes: None,
                    }
                }))
            })
        };
        fids.iter().map(inspect).collect()
    }

    fn look_up_directories(&self, directories: &[Fid]) -> Vec<Result<Directory>> {
        let locate = |&fid| {
            self.call("locate", Error::Lustre, |site, _| {
                site.file_error(fid)?;
                site.ledger.last_handled = fid;
                let location = match site.namespace.inodes.get(&fid) {
                    _ if fid == ROOT => Location::Root,
                    Some(inode) => Location::Named(inode.links[0].clone()),
                    None => Location::Deleted,
                };
                Ok(Directory { mdt: MdtIndex(mdt_of(fid) as u32), location })
            })
        };
        directories.iter().map(locate).collect()
    }

    fn entry_at(&self, path: &[u8]) -> Result<Option<Entry>> {
        self.call("entry_at", Error::Lustre, |site, _| {
            let Some(link) = site.namespace.resolve(path) else { return Ok(None) };
            let Some(fid) = site.namespace.target(&link) else { return Ok(None) };

            let inode = &site.namespace.inodes[&fid];
            site.ledger.history.record_found_by_path(fid, inode);
            Ok(Some(inode.entry(fid, &link)))
        })
    }

    fn osts(&self) -> Result<Vec<Ost>> {
        self.call("osts", Error::Lustre, |site, watch| {
            site.observe_osts(watch);
            let ost = |(index, used_bytes): (usize, u64)| Ost {
                index: OstIndex(index as u32),
                pools: vec![POOLS[index].to_owned()],
                used_bytes: used_bytes.min(OST_BYTES),
                available_bytes: OST_BYTES.saturating_sub(used_bytes),
                healthy: !site.unhealthy_osts[index],
            };
            Ok(site.reported_used_bytes().into_iter().enumerate().rev().map(ost).collect())
        })
    }
}
