//! Archive requests that are run by `lhsmtool_posix` or by an earlier version of the mover (commit
//! 6455f6e7). Each is one step, without faults.

use coordinatool_archive::bucket::Key;
use coordinatool_archive::posix::record::{self, Record};
use coordinatool_archive::{Checksum, Fid, Generation, Stamp, Version};

use super::calls::Task;
use super::directory;
use super::lustre::{LustreFile, Tool};
use super::storage::{Headers, Kind, Object};
use super::world::World;

impl World {
    /// Returns `false` if our mover should archive the file instead.
    pub fn archive_with_other_tool(&mut self, fid: Fid) -> bool {
        // The manual requires that one kind of copytool has stopped before another kind starts. Only removes
        // of the first kind may still be running.
        let is_writing = self.callers.iter().any(|caller| caller.task != Task::Remove);
        let is_full = self.storages.iter().any(|storage| storage.is_full);
        if is_writing || is_full || !self.late_calls.is_empty() || self.checker.foreign_contents.is_some() {
            return false;
        }

        let mut file = self.lustre.files[&fid].clone();
        let tool = if self.scenario.has_lhsmtool_posix && self.rng.one_in(2) {
            self.archive_with_lhsmtool_posix(fid, &file);
            Tool::LhsmtoolPosix
        } else if self.scenario.has_previous_mover && self.rng.one_in(2) {
            self.archive_with_previous_mover(fid, &mut file);
            Tool::PreviousMover
        } else {
            return false;
        };

        self.log("archive", format_args!("{} with {tool:?}", fid.oid));
        (0..self.storages.len()).for_each(|index| self.log_storage(index));
        file.accept_archive(file.data_version, tool);
        self.lustre.files.insert(fid, file);
        self.checker.archived_by_other_tools.insert(fid);
        true
    }

    fn new_copy_of(&mut self, file: &LustreFile) -> Object {
        Object {
            bytes: file.bytes.clone(),
            mtime: file.mtime,
            inode: self.unique_number(),
            ..Object::default()
        }
    }

    /// Follows `ct_archive`, which renames a new file over the copy.
    fn archive_with_lhsmtool_posix(&mut self, fid: Fid, file: &LustreFile) {
        let mut copy = self.new_copy_of(file);
        if self.scenario.has_trusted_xattrs {
            copy.xattrs.clone_from(&file.xattrs);
        }

        self.storages[0].insert(directory::path(fid), copy);
        self.report.posix_archives += 1;

        // While the first destination is unavailable, only the mtime shows that the copy in the second
        // destination is outdated.
        if self.storages.len() > 1 && !file.has_telling_mtime {
            self.checker.tampered.insert(fid);
        }
    }

    /// The earlier mover has no trash. In a bucket, it treats objects that are marked as trash like ordinary
    /// ones.
    fn archive_with_previous_mover(&mut self, fid: Fid, file: &mut LustreFile) {
        let mut earlier = Vec::new();
        for storage in &self.storages {
            let is_seen = |name: &str| storage.kind == Kind::Bucket || storage.is_visible(name);
            earlier.extend(
                storage
                    .copies_of(fid)
                    .filter(|(name, _)| is_seen(name))
                    .map(|(name, _)| storage.record(name)),
            );
        }

        let known = earlier.iter().flatten().map(|record| record.generation);
        let known = known.chain(file.stamp.map(|stamp| stamp.generation));
        let generation = Generation(known.map(|known| known.0 + 1).fold(self.nanos, u64::max));
        let checksum = Checksum::of(&file.bytes);
        let version = Version { generation, size: file.size(), checksum, mtime: file.mtime };

        let mut copy = self.new_copy_of(file);
        copy.xattrs.insert(record::XATTR.to_owned(), Record { version, identity: None }.to_string().into());
        copy.headers = Some(Headers {
            size: version.size,
            mtime: version.mtime,
            data_version: None,
            is_first_archive: false,
        });
        let key = Key::new(fid, generation, checksum).for_duplicate(fid, self.rng.next_u64() as u32);
        for storage in &mut self.storages {
            let name = match storage.kind {
                Kind::Directory => directory::path(fid),
                Kind::Bucket => {
                    storage.contents.objects.retain(|_, copy| copy.copy_of != Some(fid));
                    key.to_string()
                }
            };
            storage.insert(name, copy.clone());
        }
        if !earlier.is_empty() || file.stamp.is_some() {
            file.stamp = Some(Stamp { generation, checksum });
            file.note_change(self.clock_seconds());
        }
        self.report.previous_archives += 1;
    }
}
