//! One attempt to use a target. Each of its steps can block forever.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use coordinatool_observer_api::probe::{ProbeStep, ProbeTiming};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::directory::{self, Hazard};
use super::targets::{Target, TargetKind};
use crate::sources::command::{CommandError, output_of};

/// Direct I/O must cover whole pages (`ll_direct_IO_impl`, lustre/llite/rw26.c).
const SMALL_PAGE_BYTES: usize = 4096;
const LARGE_PAGE_BYTES: usize = 65536;

/// The file that an attempt creates and deletes in the probe's directory on an MDT.
const TEMPORARY_FILE: &str = "temporary";

/// Only one `lfs` runs at a time. Otherwise the first round of probes, which creates a file on each target,
/// could exceed `TasksMax` of the systemd unit.
static CREATION: Mutex<()> = Mutex::new(());

/// Lets another thread see where an attempt hangs, and since when.
#[derive(Debug)]
pub(super) struct CurrentStep(Mutex<(ProbeStep, Instant)>);

impl CurrentStep {
    pub(super) fn new() -> Self {
        Self(Mutex::new((ProbeStep::Request, Instant::now())))
    }

    pub(super) fn begin(&self, step: ProbeStep) {
        *self.0.lock() = (step, Instant::now());
    }

    /// Returns the step and its start.
    pub(super) fn get(&self) -> (ProbeStep, Instant) {
        *self.0.lock()
    }

    fn elapsed_seconds(&self) -> f64 {
        self.get().1.elapsed().as_secs_f64()
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    #[error("the client is not connected to the target")]
    NotConnected,
    #[error("the probe's file has been migrated to another OST, and will be created again")]
    Migrated,
    #[error("the probe refuses to use {}: {hazard}", .path.display())]
    Refused { path: PathBuf, hazard: Hazard },
    /// A directory on the path is missing, or cannot be created.
    #[error("{}: {source}", .path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("the data cannot be read back: {0}")]
    Read(io::Error),
    #[error("{0}")]
    Lfs(CommandError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Probes a target. `step` always has the step in progress, and after an error the one that failed.
pub(super) fn run(target: &Target, step: &CurrentStep) -> Result<ProbeTiming, AttemptError> {
    let result = run_steps(target, step);
    // A wrong setup of the probe's directory is no evidence against the target, so it counts as a failure of
    // `Step::Create`, whichever step has found it.
    if matches!(result, Err(AttemptError::Refused { .. } | AttemptError::Directory { .. })) {
        step.begin(ProbeStep::Create);
    }
    result
}

fn run_steps(target: &Target, step: &CurrentStep) -> Result<ProbeTiming, AttemptError> {
    step.begin(ProbeStep::Request);
    request_status(target)?;
    let request_seconds = step.elapsed_seconds();

    // Open the file anew for each attempt, because a file that stays open would prevent an unmount of the
    // client.
    let path = target.directory.join(&target.name);
    let file = open_or_create(&path, target, step)?;
    let open_seconds = step.elapsed_seconds();

    // `check_entry` counts as part of the write step, because `fstat` asks a file's OST for the size.
    step.begin(ProbeStep::Write);
    directory::check_entry(&file.metadata()?).map_err(|hazard| hazard.at(&path))?;
    match target.kind {
        TargetKind::Mdt => create_and_delete(&file)?,
        TargetKind::Ost => write_and_read(&file)?,
    }
    let write_seconds = step.elapsed_seconds();

    step.begin(ProbeStep::Open);
    drop(file);
    Ok(ProbeTiming { request_seconds, open_seconds: open_seconds + step.elapsed_seconds(), write_seconds })
}

fn request_status(target: &Target) -> Result<(), AttemptError> {
    let Err(error) = fs::read(&target.status_file) else { return Ok(()) };
    // Without a connection, the `statfs` request fails at once instead of waiting (`ptlrpc_import_delay_req`,
    // lustre/ptlrpc/client.c).
    match Errno::from_io_error(&error) {
        Some(Errno::AGAIN | Errno::NOTCONN | Errno::SHUTDOWN) => Err(AttemptError::NotConnected),
        _ => Err(error.into()),
    }
}

/// Opens the probe's directory on an MDT, or its file on an OST. After a success, `step` is
/// [`ProbeStep::Open`].
fn open_or_create(path: &Path, target: &Target, step: &CurrentStep) -> Result<File, AttemptError> {
    step.begin(ProbeStep::Open);
    let parent = directory::open_or_create(&target.directory)?;
    let file = match open(&parent, target) {
        Err(Errno::NOENT) => {
            step.begin(ProbeStep::Create);
            create(path, target)?;
            step.begin(ProbeStep::Open);
            open(&parent, target)
        }
        result => result,
    };
    let file = file.map_err(|errno| directory::open_error(errno, path))?;

    // When an administrator empties an OST, the probe's file is migrated too. Delete such a file, because the
    // probe would otherwise test the wrong OST.
    if target.kind == TargetKind::Ost && ost_of(&file).is_some_and(|index| index != target.index) {
        step.begin(ProbeStep::Create);
        rustix::fs::unlinkat(&parent, &target.name, AtFlags::empty()).map_err(io::Error::from)?;
        return Err(AttemptError::Migrated);
    }
    Ok(file)
}

fn open(parent: &File, target: &Target) -> Result<File, Errno> {
    let open_with = |flags: OFlags| {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        rustix::fs::openat(parent, &target.name, flags, Mode::empty()).map(File::from)
    };
    match target.kind {
        TargetKind::Mdt => open_with(OFlags::RDONLY | OFlags::DIRECTORY),
        TargetKind::Ost => {
            // `NONBLOCK` keeps the open from blocking if the entry is a named pipe. Clear the flag
            // afterwards, because the write must wait for its lock.
            let file = open_with(OFlags::RDWR | OFlags::DIRECT | OFlags::NONBLOCK)?;
            rustix::fs::fcntl_setfl(&file, OFlags::DIRECT)?;
            Ok(file)
        }
    }
}

/// The caller must have checked the directories on `path` with [`directory::open_or_create`].
fn create(path: &Path, target: &Target) -> Result<(), AttemptError> {
    let _only_creator = CREATION.lock();
    let index = target.index.to_string();
    let path = path.to_string_lossy();
    let result = match target.kind {
        TargetKind::Mdt => output_of("lfs", &["mkdir", "-c", "1", "-i", &index, &path]),
        // With `-i`, Lustre would use another OST if this one is unavailable. With `-o`, it fails
        // (`lod_alloc_ost_list`, lustre/lod/lod_qos.c).
        TargetKind::Ost => output_of("lfs", &["setstripe", "-o", &index, &path]),
    };
    result.map(drop).map_err(AttemptError::Lfs)
}

/// Returns the OST of a file's first stripe, or `None` unless the file has a plain layout.
fn ost_of(file: &File) -> Option<u32> {
    let mut layout = [0; 256];
    let length = rustix::fs::fgetxattr(file, "lustre.lov", &mut layout[..]).ok()?;
    first_ost(layout.get(..length)?)
}

/// Parses `struct lov_user_md_v1` or `lov_user_md_v3` (lustre_user.h).
fn first_ost(layout: &[u8]) -> Option<u32> {
    const MAGIC_V1: u32 = 0x0BD1_0BD0;
    const MAGIC_V3: u32 = 0x0BD3_0BD0;
    /// The offset of `l_ost_idx` in `struct lov_user_ost_data_v1`.
    const INDEX_OFFSET: usize = 20;

    let number_at = |offset: usize| Some(u32::from_le_bytes(*layout.get(offset..)?.first_chunk()?));
    let header_bytes = match number_at(0)? {
        MAGIC_V1 => 32,
        MAGIC_V3 => 48,
        _ => return None,
    };
    number_at(header_bytes + INDEX_OFFSET)
}

/// Creates and deletes a file. Unlike `open`, `mknod` allocates no objects, so it needs no OST.
fn create_and_delete(directory: &File) -> io::Result<()> {
    // The file exists if an attempt was interrupted, or if a request was repeated.
    match rustix::fs::mknodat(directory, TEMPORARY_FILE, FileType::RegularFile, Mode::RUSR, 0) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(errno) => return Err(errno.into()),
    }
    rustix::fs::unlinkat(directory, TEMPORARY_FILE, AtFlags::empty())?;

    // An `fsync` of a directory waits for the MDT's disks (`mdt_object_sync`, lustre/mdt/mdt_handler.c).
    directory.sync_all()
}

/// An OST commits a direct write before it replies (`ofd_commitrw_write`, lustre/ofd/ofd_io.c). An `fsync`
/// would also wait for the MDT (`ll_fsync`, lustre/llite/file.c).
fn write_and_read(file: &File) -> Result<(), AttemptError> {
    let mut buffer = vec![b'p'; 2 * LARGE_PAGE_BYTES];
    let offset = buffer.as_ptr().addr().wrapping_neg() % LARGE_PAGE_BYTES;
    let aligned = &mut buffer[offset..];

    let mut page_bytes = SMALL_PAGE_BYTES;
    match file.write_all_at(&aligned[..page_bytes], 0) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => {
            page_bytes = LARGE_PAGE_BYTES;
            file.write_all_at(&aligned[..page_bytes], 0)?;
        }
        result => result?,
    }

    file.read_exact_at(&mut aligned[..page_bytes], 0).map_err(AttemptError::Read)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_first_ost_is_read_from_plain_layouts() {
        for (magic, length, expected) in [
            (0x0BD1_0BD0_u32, 56, Some(7)),
            (0x0BD3_0BD0, 72, Some(7)),
            (0x0BD1_0BD0, 32, None),
            (0x0BD6_0BD0, 72, None),
        ] {
            let layout = [&magic.to_le_bytes()[..], &vec![0; length - 8], &7_u32.to_le_bytes()].concat();
            assert_eq!(first_ost(&layout), expected, "{magic:x} {length}");
        }
    }

    #[test]
    fn the_file_of_an_interrupted_attempt_is_deleted() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join(TEMPORARY_FILE), "").unwrap();

        for _ in 0..2 {
            create_and_delete(&File::open(root.path()).unwrap()).unwrap();
            assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        }
    }

    #[test]
    fn a_failure_is_attributed_to_its_step() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("status"), "1\n").unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o700)).unwrap();
        fs::create_dir_all(root.path().join("directory/inner")).unwrap();
        let too_long = "x".repeat(300);
        std::os::unix::fs::symlink("directory", root.path().join("link")).unwrap();

        for (status_file, directory, name, failed_step) in [
            ("status", "", "directory", None),
            ("missing", "", "directory", Some(ProbeStep::Request)),
            ("status", "", &too_long, Some(ProbeStep::Open)),
            ("status", "", "link", Some(ProbeStep::Create)),
            ("status", "link", "inner", Some(ProbeStep::Create)),
            ("status", "missing/host", "directory", Some(ProbeStep::Create)),
        ] {
            let target = Target {
                name: name.to_owned(),
                kind: TargetKind::Mdt,
                index: 0,
                status_file: root.path().join(status_file),
                directory: root.path().join(directory),
            };
            let step = CurrentStep::new();
            assert_eq!(run(&target, &step).err().map(|_| step.get().0), failed_step);
        }
    }
}
