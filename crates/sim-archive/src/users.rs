//! Users create, write, archive, release, read, remove and delete files.

use coordinatool_archive::Fid;

use super::calls::Task;
use super::lustre::{LustreFile, Request};
use super::scenario::Mtimes;
use super::world::{Site, World};

impl Site {
    /// Performs the next user action on a random file, such as a write, an archive, a release or a read.
    pub fn use_file(&self) {
        let requested = self.world().act_as_user();
        if let Some(fid) = requested {
            self.run_request(fid);
        }
    }

    pub fn restore(&self, fid: Fid) {
        self.world().submit(fid, Task::Restore);
        self.run_request(fid);
    }
}

impl World {
    /// Performs a random user action on a random file. Returns that file if it has a request that a mover
    /// should run now.
    fn act_as_user(&mut self) -> Option<Fid> {
        if self.lustre.files.len() < self.scenario.max_files {
            self.create_file();
        }
        let fid = self.pick_file()?;
        let file = &self.lustre.files[&fid];
        let (has_request, is_released, is_clean) =
            (file.request.is_some(), file.is_released, file.is_or_can_be_released());

        match self.rng.below(40) {
            0 => self.delete_file(fid),
            1..4 => self.touch(fid),
            4..7 if has_request => self.cancel(fid),
            7..30 if has_request => return Some(fid),
            _ if is_released && has_request => return Some(fid),
            _ if is_released => return Some(self.submit(fid, Task::Restore)),
            4..7 => return Some(self.submit(fid, Task::Remove)),
            30..34 => self.write(fid),
            34..40 if is_clean => self.write(fid),
            // Also archive unchanged files. Real Lustre does so after the completion of a request was lost.
            7..13 if is_clean => return self.archive(fid),
            _ if is_clean => drop(self.release(fid)),
            _ if has_request => return Some(fid),
            _ => return self.archive(fid),
        }
        None
    }

    fn archive(&mut self, fid: Fid) -> Option<Fid> {
        // Do not archive a file again if it has a current copy but its mtime does not identify that copy. A
        // failed request would leave a new copy that has the file's mtime, although the file's reference
        // points to the old copy.
        let file = &self.lustre.files[&fid];
        if self.scenario.mtimes == Mtimes::OfReleasedFiles
            && file.is_or_can_be_released()
            && !file.has_telling_mtime
        {
            return None;
        }
        if self.archive_with_other_tool(fid) { None } else { Some(self.submit(fid, Task::Archive)) }
    }

    pub fn submit(&mut self, fid: Fid, task: Task) -> Fid {
        let cookie = self.unique_number();
        if let Some(file) = self.lustre.files.get_mut(&fid) {
            file.request = Some(Request { cookie, task });
        }
        fid
    }

    fn cancel(&mut self, fid: Fid) {
        self.log("cancel", format_args!("{}", fid.oid));
        if let Some(file) = self.lustre.files.get_mut(&fid) {
            file.request = None;
        }
    }

    fn create_file(&mut self) {
        // `cp -a` copies the references of another file.
        let xattrs = match self.pick_file() {
            Some(original) if self.rng.one_in(2) => self.lustre.files[&original].xattrs.clone(),
            _ => Default::default(),
        };
        let fid = self.lustre.create(LustreFile { xattrs, ..LustreFile::default() });
        self.write(fid);
    }

    fn delete_file(&mut self, fid: Fid) {
        self.log("delete", format_args!("{}", fid.oid));
        self.lustre.delete(fid);
    }

    /// Most versions have the same size, and some have the bytes of an earlier one.
    fn write(&mut self, fid: Fid) {
        let width = if self.rng.one_in(5) { 5 } else { 4 };
        let data_version = self.unique_number();
        let new_bytes = format!("v{data_version:0width$}").into_bytes();
        let new_mtime = self.new_mtime();
        let Some(file) = self.lustre.files.get_mut(&fid) else { return };

        file.bytes = match self.rng.pick(&file.history) {
            Some((bytes, _)) if self.rng.one_in(5) => bytes.clone(),
            _ => new_bytes,
        };
        file.has_telling_mtime =
            file.history.is_empty() || !self.scenario.writes_keep_mtimes() || !self.rng.one_in(4);
        if file.has_telling_mtime {
            file.mtime = new_mtime;
        }
        file.note_change(new_mtime);
        file.data_version = data_version;
        file.is_dirty |= file.archived_version.is_some() && !self.rng.one_in(5);

        let (bytes, mtime) = (file.bytes.clone(), file.mtime);
        self.log("write", format_args!("{}: {}, mtime {mtime}", fid.oid, bytes.escape_ascii()));
        self.lustre.files.entry(fid).and_modify(|file| file.history.push((bytes, mtime)));
    }

    fn touch(&mut self, fid: Fid) {
        let new_mtime = self.new_mtime();
        let Some(file) = self.lustre.files.get_mut(&fid) else { return };

        let mtime = match (self.scenario.mtimes, self.rng.pick(&file.history)) {
            (Mtimes::OfReleasedFiles, _) if !file.is_released => return,
            (Mtimes::Reused, Some((_, earlier))) if self.rng.one_in(2) => *earlier,
            _ => new_mtime,
        };
        file.mtime = mtime;
        file.note_change(new_mtime);
        file.has_telling_mtime = false;
        self.log("touch", format_args!("{}: mtime {mtime}", fid.oid));
    }

    /// Returns whether the file is released afterwards.
    pub fn release(&mut self, fid: Fid) -> bool {
        let Some(file) = self.lustre.files.get_mut(&fid) else { return false };
        if !file.is_or_can_be_released() {
            return false;
        }

        file.is_released = true;
        self.log("release", format_args!("{}", fid.oid));
        true
    }
}
