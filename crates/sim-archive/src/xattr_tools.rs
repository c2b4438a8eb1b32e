//! Root's tools, such as `rsync -X` and `setfattr`, which change the xattrs of a file but not its data.

use std::collections::BTreeMap;

use coordinatool_archive::{Fid, Stamp};

use super::lustre::{Lustre, LustreFile};
use super::world::World;

#[derive(Debug, Clone)]
pub struct XattrBackup {
    fid: Fid,
    xattrs: BTreeMap<String, Vec<u8>>,
    stamp: Option<Stamp>,
    mtime: i64,
}

impl World {
    pub fn run_xattr_tool(&mut self) {
        let Some(fid) = self.pick_file() else { return };
        let file = &self.lustre.files[&fid];
        let present = XattrBackup { fid, xattrs: file.xattrs.clone(), stamp: file.stamp, mtime: file.mtime };

        match (self.rng.below(5), self.rng.pick(&self.xattr_backups).cloned()) {
            (0, _) => self.set_xattrs(fid, XattrBackup { xattrs: BTreeMap::new(), stamp: None, ..present }),
            // The backup can be that of another file.
            (1..3, Some(backup)) => {
                let mtime = if self.rng.one_in(4) { backup.mtime } else { present.mtime };
                self.set_xattrs(fid, XattrBackup { mtime, ..backup });
            }
            _ => self.xattr_backups.push(present),
        }
    }

    /// Migrates to a new file system with `rsync -aX`, which copies the id and the references, but no HSM flags.
    /// The files get the FIDs of the old file system again, not always in the same order.
    pub fn copy_tree_to(&mut self, new: &mut Lustre) {
        let mut originals: Vec<LustreFile> = self.lustre.files.values().cloned().collect();
        if self.rng.one_in(2) {
            originals.reverse();
        }

        new.has_copied_id = self.lustre.has_stored_id;
        for LustreFile { bytes, mtime, xattrs, history, .. } in originals {
            let (ctime, data_version) = (self.clock_seconds(), self.unique_number());
            let copy =
                LustreFile { bytes, mtime, xattrs, history, ctime, data_version, ..LustreFile::default() };
            let fid = new.create(copy);
            self.note_edited_xattrs(fid);
        }
        self.report.migrations += 1;
        self.log("copy the tree", format_args!(""));
    }

    fn set_xattrs(&mut self, fid: Fid, source: XattrBackup) {
        let now = self.clock_seconds();
        let Some(file) = self.lustre.files.get_mut(&fid) else { return };
        file.xattrs = source.xattrs;
        // A stamp names its file, and the product ignores that of another file.
        file.stamp = if source.fid == fid { source.stamp } else { None };
        file.has_telling_mtime &= file.mtime == source.mtime;
        file.mtime = source.mtime;
        file.note_change(now);

        self.report.edited_xattrs += 1;
        self.log("set the xattrs", format_args!("of {}, mtime {}", fid.oid, source.mtime));
        self.note_edited_xattrs(fid);
    }
}
