//! Implements the port [`PurgeFiles`].

use std::collections::HashMap;
use std::ffi::CString;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_lustre::{attributes, removal};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::file::{Details, FileType};
use coordinatool_policy_core::ports::{
    Creation, Credentials, DirectoryPath, Error, Examined, InodeUsage, Lookup, Needs, Parent, Place,
    PurgeFiles, Removal, Result, Sought, TimeSource,
};
use coordinatool_policy_core::purge::batch::{DataOnMdt, Name, PurgedFile, QuarantineBatch};
use coordinatool_policy_core::{Fid, paths};
use parking_lot::Mutex;
use rustix::fs::{Dir, OFlags, StatVfsMountFlags, fstat, fstatvfs};
use rustix::io::Errno;

use crate::attributes::{PROJECT_XATTR, apply_stat};
use crate::client::{DirectoryEntry, Lustre};
use crate::credentials::with_credentials;
use crate::errors::{IoResultExt, quoted};
use crate::file_system::read_tested_xattr;
use crate::formats::file_info::FileInfo;
use crate::formats::xattrs;
use crate::locate::{Located, Locator, OpenDirectory};
use crate::per_mdt::in_original_order;
use crate::quarantine::place_of;
use crate::walk::Tree;
use crate::{mds_clock, project_links};

/// One thread of the MDT works through a request, so several small requests are faster than a large one.
const MIN_FIDS_PER_REQUEST: usize = 16;
const MAX_FIDS_PER_REQUEST: usize = 128;

/// The directories of one call, by their paths. Each has a lock of its own, so that only one thread reads it.
type Parents = Mutex<HashMap<Vec<u8>, Arc<Mutex<Option<Parent>>>>>;

impl PurgeFiles for Lustre {
    fn examine(&self, files: &[Sought], needs: &Needs) -> Vec<Result<Lookup<Examined>>> {
        let (locator, parents, needs) = (Locator::default(), Parents::default(), needs.clone());
        let mut order = Vec::from_iter(0..files.len());
        order.sort_by_key(|position| files[*position].link.as_ref().map(|link| link.parent));

        let by_directory =
            order.iter().map(|position| (files[*position].fid, files[*position].clone())).collect();
        let results = self.read_by_mdt(by_directory, move |lustre, _, file| {
            lustre.read_file(&locator, &file, |file| {
                lustre.examine_one(file, &needs, &parents).map(Lookup::Found)
            })
        });
        in_original_order(order.into_iter().zip(results))
    }

    fn are_unchanged(&self, batch: &QuarantineBatch, files: &[&PurgedFile]) -> Vec<Result<bool>> {
        let locator = Locator::default();
        let mut order = Vec::from_iter(0..files.len());
        order.sort_by_key(|position| files[*position].names.first().map(|name| name.parent));

        let fids: Vec<_> = order.iter().map(|position| files[*position].fid).collect();
        let results = self.map_by_mdt(&fids, |turn| {
            let file = files[order[turn]];
            self.is_unchanged(&locator, file, batch).or_cannot(|| format!("read the names of {}", file.fid))
        });
        in_original_order(order.into_iter().zip(results))
    }

    fn directory_paths(&self, directories: &[Fid]) -> Vec<Result<DirectoryPath>> {
        self.map_by_mdt(directories, |position| {
            let fid = directories[position];
            self.directory_path(fid).or_cannot(|| format!("read the path of the directory {fid}"))
        })
    }

    fn remove(&self, fids: &[Fid], credentials: Credentials, within: Duration) -> Result<Vec<Removal>> {
        let started = Instant::now();
        let threads = self.threads_for(fids).max(1);
        let request_fids = fids.len().div_ceil(threads).clamp(MIN_FIDS_PER_REQUEST, MAX_FIDS_PER_REQUEST);

        // The client would split a request for several MDTs, and wait for the slowest of them.
        let lanes = self.positions_by_mdt(fids.iter().copied());
        let requests: Vec<_> = lanes.values().flat_map(|positions| positions.chunks(request_fids)).collect();
        let first_fids: Vec<_> = requests.iter().map(|positions| fids[positions[0]]).collect();

        let replies = self.map_by_mdt(&first_fids, |request| {
            let fids: Vec<_> = requests[request].iter().map(|position| fids[*position]).collect();
            if started.elapsed() >= within {
                return Ok(vec![Removal::TooLate; fids.len()]);
            }
            let results = match with_credentials(credentials, || removal::remove(&self.mount, &fids))
                .or_cannot(|| "change the credentials, which needs CAP_SETUID and CAP_SETGID".to_owned())
            {
                Ok(results) => results.or_cannot(|| "remove files by FID".to_owned())?,
                Err(error) => return Ok(vec![Removal::Failed(error); fids.len()]),
            };
            Ok(fids.iter().zip(results).map(|(fid, result)| classify(*fid, result)).collect())
        });
        let removals = replies.into_iter().collect::<Result<Vec<_>>>()?.concat();
        Ok(in_original_order(requests.concat().into_iter().zip(removals)))
    }

    /// The directory is found by its FID, because a user can have put another one at its path.
    fn put_back(&self, fid: Fid, name: &Name) -> Result<Creation> {
        let linked = self.open_directory(name.parent).and_then(|directory| match directory {
            Some(directory) => {
                let dir_entry = DirectoryEntry::new(directory.as_fd(), paths::split(&name.path).1)?;
                self.with_reserve(|| self.link_at(fid, &dir_entry))
            }
            None => Ok(Creation::NameInUse),
        });
        linked.or_cannot(|| format!("give {fid} its name {} back", quoted(&name.path)))
    }

    fn inodes(&self) -> Result<InodeUsage> {
        let usage =
            fstatvfs(self.mount.root()).or_cannot(|| format!("count the inodes of {}", self.fsname()))?;
        Ok(InodeUsage { used: usage.f_files.saturating_sub(usage.f_ffree), total: usage.f_files })
    }

    fn mds_time(&self) -> Result<Timestamp> {
        self.in_state_directory("read the clock of the MDS", |state| {
            self.with_reserve(|| mds_clock::read(state))
        })
    }
}

fn classify(fid: Fid, result: std::result::Result<(), Errno>) -> Removal {
    match result {
        Ok(()) => Removal::Removed,
        Err(Errno::BUSY) => Removal::Open,
        Err(Errno::PERM | Errno::ACCESS | Errno::NOTEMPTY | Errno::NOENT | Errno::REMCHG) => Removal::Stopped,
        Err(errno) => Removal::Failed(Error::Lustre(format!("cannot remove {fid}: {errno}"))),
    }
}

impl Lustre {
    /// A client that is mounted with `noatime` or read-only records no reads (`file_is_noatime`).
    pub fn records_reads(&self) -> Result<bool> {
        let mount =
            fstatvfs(self.mount.root()).or_cannot(|| format!("query {}", self.mount_point().display()))?;
        Ok(!mount.f_flag.intersects(StatVfsMountFlags::NOATIME | StatVfsMountFlags::RDONLY))
    }

    /// Unlike `inspect`, this reads no attribute that the policy does not test, because each costs a request.
    fn examine_one(&self, file: Located, needs: &Needs, parents: &Parents) -> io::Result<Examined> {
        let paths = self.paths_of(&file)?;
        let Located { mut info, name } = file;
        let fid = info.fid;
        let file_type = info.attributes.file_type;
        let data_on_mdt = DataOnMdt::of(&info.attributes);

        // An estimate of zero may only mean that the MDT has none.
        let queries_osts =
            !info.is_exact && (needs.times == TimeSource::MdtAndOsts || info.attributes.size == 0);
        if queries_osts && let Some(only) = &name {
            // This gets the inode and its lock in one request. The handle and `stat` would need one each.
            drop(only.entry()?.open(OFlags::PATH));
        }
        let needs_inode = queries_osts || info.has_hsm_state || needs.project || !needs.xattrs.is_empty();
        let dir_entry = if needs_inode { self.inode(fid, file_type)? } else { self.entry_by_fid(fid)? };

        // The OSTs have the time of a write, and possibly of a read, that the MDT has not learned of.
        if queries_osts {
            let mtime_on_mdt = info.attributes.mtime;
            apply_stat(&mut info, &dir_entry.stat()?);
            info.attributes.mtime = info.attributes.mtime.max(mtime_on_mdt);
        }
        if info.has_hsm_state {
            info.attributes.hsm = self.hsm_state(&dir_entry, &info)?;
        }
        if needs.project {
            info.attributes.project = self.project(&dir_entry, &info)?;
        }

        let mut xattrs = Vec::new();
        for name in &needs.xattrs {
            // Linux has the attributes `user.*` only on regular files and directories.
            if matches!(file_type, FileType::File | FileType::Directory) || !name.starts_with("user.") {
                xattrs.extend(read_tested_xattr(&dir_entry, name)?.map(|value| (name.clone(), value)));
            }
        }

        let places: Option<Vec<_>> = paths.map(|paths| paths.into_iter().map(place_of).collect());
        let paths = places.as_deref().and_then(visible_paths);
        let directory = name.as_ref().map(|only| &*only.directory);
        let parents: Vec<Parent> = paths
            .iter()
            .flatten()
            .map(|path| self.parent_of(path, directory, parents))
            .collect::<io::Result<_>>()?;

        Ok(Examined {
            is_empty_directory: file_type == FileType::Directory && self.is_empty(fid)?,
            details: Details {
                fid,
                attributes: info.attributes,
                paths,
                xattrs,
                allocated_bytes: info.allocated_bytes,
                layout_generation_would_wrap: info.layout_generation_would_wrap,
            },
            parents,
            places,
            data_on_mdt,
        })
    }

    /// Before Lustre 2.15, the project needs an open file. If that fails, it is unknown.
    fn project(&self, dir_entry: &DirectoryEntry<'_>, info: &FileInfo) -> io::Result<Option<u32>> {
        if let Some(project) = project_links::pending_project(dir_entry)? {
            return Ok(Some(project));
        }
        if self.has_project_xattr {
            return Ok(dir_entry.xattr(PROJECT_XATTR)?.as_deref().and_then(xattrs::project));
        }
        Ok(match info.attributes.file_type {
            FileType::File => self.mount.project_of(info.fid).ok(),
            FileType::Directory => self.open_directory(info.fid)?.and_then(|fd| attributes::project(fd).ok()),
            FileType::Symlink | FileType::Special => None,
        })
    }

    /// `open` is the directory of `path`, if the caller has it.
    fn parent_of(&self, path: &[u8], open: Option<&OpenDirectory>, parents: &Parents) -> io::Result<Parent> {
        let path = paths::split(path).0;
        let known = Arc::clone(parents.lock().entry(path.to_vec()).or_default());
        let mut known = known.lock();
        if let Some(parent) = known.filter(|parent| open.is_none_or(|open| open.fid == parent.fid)) {
            return Ok(parent);
        }

        let directory = match open {
            Some(open) => open.fd.try_clone()?,
            None => self.directory_at(path)?,
        };
        let stat = fstat(&directory)?;
        let permissions = (stat.st_mode & 0o7777) as u16;
        let fid = attributes::fid(directory)?;
        Ok(*known.insert(Parent { fid, uid: stat.st_uid, gid: stat.st_gid, permissions }))
    }

    fn is_unchanged(
        &self,
        locator: &Locator,
        file: &PurgedFile,
        batch: &QuarantineBatch,
    ) -> io::Result<bool> {
        let info = match self.read_by_its_only_name(locator, file) {
            Some(info) => Some(info),
            None if self.starts_with_names(file, batch)? => self.info(file.fid)?,
            None => None,
        };
        Ok(info.is_some_and(|info| !file.was_used(&info.attributes)))
    }

    /// Tests a file with one recorded name in a single request. Its second link is the one in the batch, so it has no
    /// other name. If it has lost the name and got it back, the name now follows the batch's, where the removal stops.
    fn read_by_its_only_name(&self, locator: &Locator, file: &PurgedFile) -> Option<FileInfo> {
        let [Name { parent, path }] = file.names.as_slice() else { return None };
        let (directory_path, name) = paths::split(path);
        let directory = locator.directory_of(self, *parent)?;

        let info = DirectoryEntry::new(directory.fd.as_fd(), name).and_then(|entry| entry.info()).ok()?;
        let has_same_name = directory.path == directory_path && info.fid == file.fid;
        (has_same_name && info.attributes.links == 2).then_some(info)
    }

    /// Reads the file's names in the order in which `rmfid` takes them.
    fn starts_with_names(&self, file: &PurgedFile, batch: &QuarantineBatch) -> io::Result<bool> {
        let recorded = file.names.iter().map(|name| Place::Visible(name.path.clone()));
        for (link, expected) in (0..).zip(recorded.chain([Place::InQuarantine(batch.clone())])) {
            if self.path(file.fid, link).none_on_errno(Errno::NOENT)?.flatten().map(place_of)
                != Some(expected)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn directory_path(&self, directory: Fid) -> io::Result<DirectoryPath> {
        if let Some(path) = self.path(directory, 0).none_on_errno(Errno::NOENT)?.flatten() {
            return Ok(DirectoryPath::Known(path));
        }
        let exists = self.info(directory)?.is_some_and(|info| info.attributes.links > 0);
        Ok(if exists { DirectoryPath::Unknown } else { DirectoryPath::Deleted })
    }

    fn is_empty(&self, directory: Fid) -> io::Result<bool> {
        let Some(directory) = self.open_directory(directory)? else { return Ok(false) };
        Ok(names_in(Dir::new(directory)?).next().transpose()?.is_none())
    }
}

/// Returns `None` unless all places are visible.
fn visible_paths(places: &[Place]) -> Option<Vec<Vec<u8>>> {
    let paths = places.iter().map(|place| match place {
        Place::Visible(path) => Some(path.clone()),
        Place::InQuarantine(_) | Place::Internal => None,
    });
    paths.collect()
}

/// Returns the names in a directory, without `.` and `..`.
pub(crate) fn names_in(directory: Dir) -> impl Iterator<Item = io::Result<CString>> {
    let names = directory.map(|entry| Ok(entry?.file_name().to_owned()));
    names.filter(|name| !matches!(name.as_ref().map(CString::as_bytes), Ok(b"." | b"..")))
}
