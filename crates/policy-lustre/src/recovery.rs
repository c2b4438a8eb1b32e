//! Implements the port [`Target`]. The files are built by the same steps as those of undelete, in `rebuild`.

use std::cell::OnceCell;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use coordinatool_lustre::import::{import_with_layout, import_without_recording_size};
use coordinatool_lustre::{attributes, released_layout, striping};
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::catalog::{CatalogEntry, DirectoryLayout, SpecialFile};
use coordinatool_policy_core::file::{
    ACCESS_ACL, Attributes, DEFAULT_ACL, Entry, FileType, ORIGIN, ROOT_UID,
};
use coordinatool_policy_core::ports::{
    Creation, DefaultLayouts, DirectoryInfo, Result, Target, TargetDirectory,
};
use coordinatool_policy_core::undelete::is_hidden_name;
use coordinatool_policy_core::{Fid, paths};
use lustreapi_sys::abi::{HS_NOARCHIVE, HS_NORELEASE};
use lustreapi_sys::xattr::ArchivedVersion;
use rustix::fs::{self, AtFlags, Dir, Mode, OFlags, XattrFlags};
use rustix::io::Errno;

use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, quoted};
use crate::names::is_internal;
use crate::rebuild::{self, UNFINISHED_DIRECTORY_MODE};
use crate::released_default::{self, ReleasedDefault};
use crate::saved_xattrs::{self, InheritedAcls};

const DEFAULT_STRIPING: &str = "trusted.dmv";

impl Target for Lustre {
    fn open_path(&self, path: &[u8]) -> Result<Option<Box<dyn TargetDirectory + '_>>> {
        if is_internal(path) {
            return Ok(None);
        }
        let opened =
            self.open_for_recovery(path).or_cannot(|| format!("open the directory {}", quoted(path)))?;
        Ok(opened.map(|directory| Box::new(directory) as Box<dyn TargetDirectory>))
    }
}

impl Lustre {
    fn open_for_recovery(&self, path: &[u8]) -> io::Result<Option<OpenDirectory<'_>>> {
        // With `O_PATH`, the ancestors need no requests to open and close them.
        let Some(directory) = if_directory(self.walk_to(path, OFlags::PATH | OFlags::DIRECTORY))? else {
            return Ok(None);
        };
        let descriptor = fs::openat(&directory, ".", DIRECTORY_FLAGS, Mode::empty())?;

        let default_acl = attributes::extended(&descriptor, DEFAULT_ACL).none_on_errno(Errno::OPNOTSUPP)?;
        let inherited_acls =
            if default_acl.flatten().is_some() { InheritedAcls::Possible } else { InheritedAcls::None };
        let info = self.directory_info(&descriptor)?;
        Ok(Some(OpenDirectory {
            lustre: self,
            path: path.to_vec(),
            descriptor,
            info,
            inherited_acls,
            released_default: OnceCell::new(),
        }))
    }

    fn directory_info(&self, directory: &OwnedFd) -> io::Result<DirectoryInfo> {
        let fid = attributes::fid(directory)?;
        let stat = fs::fstat(directory)?;
        Ok(DirectoryInfo {
            fid,
            mdt: MdtIndex(self.mount.mdt_of(fid)?),
            owner: stat.st_uid,
            has_unfinished_mode: rebuild::has_unfinished_mode(stat.st_mode),
        })
    }
}

/// Maps the errors for a missing name, another type of file and a symbolic link to `None`.
fn if_directory(opened: io::Result<OwnedFd>) -> io::Result<Option<OwnedFd>> {
    match opened {
        Err(error)
            if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP)) =>
        {
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

struct OpenDirectory<'a> {
    lustre: &'a Lustre,
    /// For messages.
    path: Vec<u8>,
    descriptor: OwnedFd,
    info: DirectoryInfo,
    inherited_acls: InheritedAcls,
    /// The result of [`TargetDirectory::expect_many_files`], if that was called.
    released_default: OnceCell<Option<ReleasedDefault>>,
}

/// An open placeholder.
struct Placeholder {
    file: File,
    fid: Fid,
    has_released_layout: bool,
}

impl OpenDirectory<'_> {
    /// Calls `work` with a name in this directory. `verb` completes "cannot ... PATH".
    fn at<T>(
        &self,
        verb: &str,
        name: &[u8],
        work: impl FnOnce(&DirectoryEntry<'_>) -> io::Result<T>,
    ) -> Result<T> {
        let result = if self.is_internal(name) {
            Err(io::Error::other("the name is reserved for Lustre or coordinatool"))
        } else {
            DirectoryEntry::new(self.descriptor.as_fd(), name).and_then(|dir_entry| work(&dir_entry))
        };
        result.or_cannot(|| {
            let mut path = self.path.clone();
            paths::push(&mut path, name);
            format!("{verb} {}", quoted(&path))
        })
    }

    fn is_internal(&self, name: &[u8]) -> bool {
        self.info.fid == self.lustre.root && is_internal(name)
    }

    /// Returns the names in this directory, except internal ones. Each comes with its file type, if the
    /// listing shows it.
    fn names(&self) -> io::Result<impl Iterator<Item = io::Result<(Vec<u8>, fs::FileType)>>> {
        let names = Dir::read_from(&self.descriptor)?.map(|entry| -> io::Result<_> {
            let entry = entry?;
            Ok((entry.file_name().to_bytes().to_vec(), entry.file_type()))
        });
        Ok(names.filter(|entry| {
            !entry.as_ref().is_ok_and(|(name, _)| name == b"." || name == b".." || self.is_internal(name))
        }))
    }

    /// Creates a directory on its former MDT, with its former stripe count. Returns `false` if that fails, as
    /// in a file system with fewer MDTs. Lustre must then choose the MDT. A plain `mkdir` does not even stay
    /// on the parent's MDT: from Lustre 2.15, the root's default striping spreads new directories.
    fn create_on_former_mdts(dir_entry: &DirectoryEntry<'_>, layout: &DirectoryLayout) -> bool {
        let stripe_count = striping::stripe_count(&layout.striping).unwrap_or(1);
        striping::create_directory(
            dir_entry.directory,
            &dir_entry.name,
            UNFINISHED_DIRECTORY_MODE,
            layout.mdt,
            stripe_count,
        )
        .is_ok()
    }

    fn set_default_layouts(&self, layout: &DirectoryLayout) -> DefaultLayouts {
        let mut results = Vec::new();
        // A catalog that was written during a recovery can hold the temporary default layout `released`,
        // which must not be set again.
        if !layout.default_file_layout.is_empty()
            && !released_layout::is_released(&layout.default_file_layout)
        {
            results
                .push(attributes::set_default_layout(&self.descriptor, &layout.default_file_layout).is_ok());
        }
        if !layout.default_striping.is_empty() {
            let flags = XattrFlags::empty();
            let result = fs::fsetxattr(&self.descriptor, DEFAULT_STRIPING, &layout.default_striping, flags);
            results.push(result.is_ok());
        } else if self.info.fid != self.lustre.root {
            // From Lustre 2.15, a directory that is created on a chosen MDT keeps its subdirectories there
            // (`lod_ah_init`).
            results.push(saved_xattrs::remove_if_present(&self.descriptor, DEFAULT_STRIPING).is_ok());
        }
        if results.contains(&false) { DefaultLayouts::Rejected } else { DefaultLayouts::Applied }
    }

    fn create_placeholder(&self, dir_entry: &DirectoryEntry<'_>) -> io::Result<Placeholder> {
        if let Some(Some(_)) = self.released_default.get() {
            let file = File::from(rebuild::create_file_with_default_layout(dir_entry)?);
            if attributes::layout(&file)?.is_some_and(|layout| released_layout::is_released(&layout)) {
                return Ok(Placeholder { fid: attributes::fid(&file)?, file, has_released_layout: true });
            }

            // The file has not inherited the released layout, so create it again. After an import, its empty
            // OST objects would count as its data.
            drop(file);
            discard_if_placeholder(dir_entry)?;
        }

        let file = File::from(rebuild::create_file(dir_entry)?);
        Ok(Placeholder { fid: attributes::fid(&file)?, file, has_released_layout: false })
    }

    fn import(&self, placeholder: &Placeholder, wanted: &Attributes) -> io::Result<()> {
        let Placeholder { file, fid, has_released_layout } = placeholder;
        if wanted.hsm.has(HS_NORELEASE) {
            attributes::mark_no_release(file)?;
        }
        if wanted.hsm.has(HS_NOARCHIVE) {
            attributes::mark_no_archive(file)?;
        }

        // The origin xattr already records the size of the copy.
        let import = rebuild::prepare_import(file, *fid, wanted, self.inherited_acls)?;
        if *has_released_layout {
            import_with_layout(file, import)
        } else {
            import_without_recording_size(file, import)
        }
    }
}

impl TargetDirectory for OpenDirectory<'_> {
    fn info(&self) -> DirectoryInfo {
        self.info
    }

    fn entry(&self, name: &[u8]) -> Result<Option<Entry>> {
        self.at("read", name, |dir_entry| {
            self.lustre.entry(dir_entry, self.info.fid).none_on_errno(Errno::NOENT)
        })
    }

    fn find_directory(&self, name: &[u8]) -> Result<Option<DirectoryInfo>> {
        self.at("open the directory", name, |dir_entry| {
            let directory = if_directory(dir_entry.open(DIRECTORY_FLAGS))?;
            directory.map(|directory| self.lustre.directory_info(&directory)).transpose()
        })
    }

    fn create_directory(&self, name: &[u8], wanted: &CatalogEntry) -> Result<Option<DirectoryInfo>> {
        self.at("create", name, |dir_entry| {
            let is_created = wanted
                .directory
                .as_ref()
                .is_some_and(|layout| Self::create_on_former_mdts(dir_entry, layout));
            let directory = if is_created {
                rebuild::open_new_directory(dir_entry)?
            } else {
                let Some(directory) = rebuild::create_directory(dir_entry).none_on_errno(Errno::EXIST)?
                else {
                    return Ok(None);
                };
                directory
            };

            // The files then inherit their project, which saves a request for each.
            rebuild::set_project(&directory, &wanted.attributes)?;
            self.lustre.directory_info(&directory).map(Some)
        })
    }

    fn create(&self, name: &[u8], file: &CatalogEntry) -> Result<Creation> {
        self.at("create", name, |dir_entry| {
            let created = match (file.attributes.file_type, file.special) {
                (FileType::Special, Some(SpecialFile::Fifo)) => {
                    rebuild::create_node(dir_entry, fs::FileType::Fifo, &file.attributes)
                }
                (FileType::Special, Some(SpecialFile::Socket)) => {
                    rebuild::create_node(dir_entry, fs::FileType::Socket, &file.attributes)
                }
                _ => rebuild::create(dir_entry, &file.attributes),
            };
            Ok(created.none_on_errno(Errno::EXIST)?.map_or(Creation::NameInUse, |()| Creation::Created))
        })
    }

    fn resume_creation(&self, name: &[u8], file: &CatalogEntry) -> Result<bool> {
        self.at("complete", name, |dir_entry| rebuild::resume_creation(dir_entry, &file.attributes))
    }

    fn was_never_restored(&self, fid: Fid) -> Result<bool> {
        // An import stores the data version 0. Each restore or archive request replaces it.
        let version = self.lustre.mount.open_file(fid).and_then(attributes::archived_version);
        Ok(version.or_cannot(|| format!("read the HSM state of {fid}"))?
            == Some(ArchivedVersion { version: 0, is_released: true }))
    }

    fn set_origin(&self, fid: Fid, origin: &[u8]) -> Result<()> {
        // The file may have the origin of another file, which stays invalid until the second step.
        let set = |file| {
            fs::fsetxattr(&file, ORIGIN, origin, XattrFlags::empty())?;
            saved_xattrs::claim_origin(&file, fid, origin)
        };
        self.lustre.mount.open_file(fid).and_then(set).or_cannot(|| format!("store the origin of {fid}"))
    }

    fn expect_many_files(&self) {
        // Never set a default layout on the root, because it would apply to the whole file system.
        let DirectoryInfo { fid, owner, has_unfinished_mode, .. } = self.info;
        if has_unfinished_mode && owner == ROOT_UID && fid != self.lustre.root {
            // If the default layout cannot be set, each file gets its layout separately.
            self.released_default.get_or_init(|| ReleasedDefault::set(&self.descriptor, fid).ok().flatten());
        }
    }

    fn create_released(
        &self,
        name: &[u8],
        wanted: &Attributes,
        attach: &dyn Fn(Fid) -> Result<()>,
    ) -> Result<Creation> {
        let placeholder = self
            .at("create", name, |dir_entry| self.create_placeholder(dir_entry).none_on_errno(Errno::EXIST))?;
        let Some(placeholder) = placeholder else { return Ok(Creation::NameInUse) };

        let imported = attach(placeholder.fid)
            .and_then(|()| self.at("import", name, |_| self.import(&placeholder, wanted)));
        if imported.is_err() {
            // If this fails too, the next recovery deletes the placeholder.
            let _ = self.at("delete", name, discard_if_placeholder);
        }
        imported.map(|()| Creation::Created)
    }

    fn discard_placeholders(&self) -> Result<()> {
        released_default::delete_leftover(&self.descriptor)
            .or_cannot(|| format!("reset the default layout of {}", quoted(&self.path)))?;

        let list = || format!("list the directory {}", quoted(&self.path));
        for entry in self.names().or_cannot(list)? {
            let (name, file_type) = entry.or_cannot(list)?;
            if matches!(file_type, fs::FileType::RegularFile | fs::FileType::Unknown)
                && !is_hidden_name(&name)
            {
                self.at("delete the placeholder", &name, |dir_entry| {
                    discard_if_placeholder(dir_entry).none_on_errno(Errno::NOENT)
                })?;
            }
        }
        Ok(())
    }

    fn link(&self, fid: Fid, name: &[u8]) -> Result<Creation> {
        self.at("create", name, |dir_entry| self.lustre.link_at(fid, dir_entry))
    }

    fn make_unfinished_if_empty(&self) -> Result<bool> {
        let make = || -> io::Result<bool> {
            if self.names()?.next().transpose()?.is_some() {
                return Ok(false);
            }
            fs::fchmod(&self.descriptor, UNFINISHED_DIRECTORY_MODE)?;
            Ok(true)
        };
        make().or_cannot(|| format!("prepare the directory {}", quoted(&self.path)))
    }

    fn has_access_of(&self, wanted: &Attributes) -> Result<bool> {
        let compare = || -> io::Result<bool> {
            let stat = fs::fstat(&self.descriptor)?;
            let acl = attributes::extended(&self.descriptor, ACCESS_ACL).none_on_errno(Errno::OPNOTSUPP)?;
            let wanted_acl = wanted.saved_xattrs.values.iter().find(|(name, _)| name == ACCESS_ACL);
            Ok((stat.st_uid, stat.st_gid) == (wanted.uid, wanted.gid)
                && Mode::from_raw_mode(stat.st_mode) == rebuild::restored_mode(wanted)?
                && acl.flatten().as_ref() == wanted_acl.map(|(_, value)| value))
        };
        compare().or_cannot(|| format!("read the attributes of {}", quoted(&self.path)))
    }

    fn finish(&self, wanted: &CatalogEntry) -> Result<DefaultLayouts> {
        let finish = || -> io::Result<DefaultLayouts> {
            released_default::delete_leftover(&self.descriptor)?;

            let mut layouts = DefaultLayouts::Applied;
            if let Some(layout) = &wanted.directory {
                layouts = self.set_default_layouts(layout);

                // `rebuild::finish` does not change a project that is already correct.
                if let Some(project) = wanted.attributes.project
                    && (project != 0 || layout.passes_on_project)
                {
                    attributes::set_project(&self.descriptor, project, layout.passes_on_project)?;
                }
            }
            rebuild::finish(&self.descriptor, &wanted.attributes)?;
            Ok(layouts)
        };
        finish().or_cannot(|| format!("set the attributes of {}", quoted(&self.path)))
    }
}

fn discard_if_placeholder(dir_entry: &DirectoryEntry<'_>) -> io::Result<()> {
    // The MDT also reports the size 0 for a file whose size only the OSTs have.
    if rebuild::is_placeholder(&dir_entry.info()?.attributes)
        && fs::statat(dir_entry.directory, &dir_entry.name, AtFlags::SYMLINK_NOFOLLOW)?.st_size == 0
    {
        fs::unlinkat(dir_entry.directory, &dir_entry.name, AtFlags::empty())?;
    }
    Ok(())
}
