//! Compares one Lustre file with its copies.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use coordinatool_archive::reference::References;
use coordinatool_archive::{Adopt, Archive, Control, Depth, Error, Expected, Fid, Finding, Version};
use coordinatool_base::error::Result;
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::copy::CommonOptions;
use coordinatool_destinations::Locations;
use coordinatool_destinations::file_properties::{self, LustreResult};
use coordinatool_lustre::attributes;
use coordinatool_lustre::file::{HsmFile, read_hsm_file};
use coordinatool_lustre::mount::Mount;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_RELEASED};
use parking_lot::Mutex;

use super::report::{CopyReport, FileFacts, FileReport, FileState};
use super::walk::is_deleted;
use crate::destinations::DestinationOptions;

/// The maximum number of checks of one file. A check is repeated if it finds a problem and the file's state
/// has changed meanwhile.
const MAX_ATTEMPTS: usize = 3;

pub(super) struct Checker {
    locations: Locations,
    /// Empty for all archive ids.
    selected_ids: Vec<u32>,
    /// The question is whether the destinations of `--hsm-root` hold the copies.
    has_given_destinations: bool,
    depth: Depth,
    pub control: Control,
    /// The open archives, keyed by device number and archive id.
    archives: Mutex<HashMap<(u64, u32), Arc<Archive>>>,
}

/// The state of a Lustre file. The file is not kept open, because that would prevent its release.
#[derive(PartialEq)]
struct Snapshot {
    file: HsmFile,
    /// `None` if the file needs no copy.
    expected: Option<Expected>,
}

impl Checker {
    pub(super) fn new(options: &CommonOptions, ids: &[u32], depth: Depth, control: Control) -> Result<Self> {
        let destinations = DestinationOptions {
            hsm_root: options.hsm_root.clone(),
            archive: ids.to_vec(),
            ..Default::default()
        };
        let locations = destinations.resolve(&crate::load_config()?)?;
        if !rustix::process::geteuid().is_root() {
            print_error("warning: only root can detect an outdated copy that has the right length");
        }
        Ok(Self {
            locations,
            selected_ids: ids.to_vec(),
            has_given_destinations: !options.hsm_root.is_empty(),
            depth,
            control,
            archives: Mutex::default(),
        })
    }

    /// Fails if a destination is invalid.
    pub(super) fn destination_names(&self, mount: &Mount) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for location in &self.locations.archives {
            let archive = self.locations.open(location, mount)?;
            names.extend(archive.destinations().iter().map(|destination| destination.name().to_owned()));
        }
        Ok(names)
    }

    /// Skips a file that has been deleted in the meantime.
    pub(super) fn verify(&self, path: &Path) -> FileReport {
        match self.check(path) {
            Ok(report) => report,
            Err(_) if is_deleted(path) => FileReport::new(path, FileState::NotArchived),
            Err(error) => FileReport::unchecked(path, error.to_string()),
        }
    }

    /// Also reports the earlier copies of a dirty file.
    pub(super) fn list(&self, path: &Path) -> FileReport {
        let result = self.check(path).and_then(|mut report| {
            let file = read_hsm_file(path)?;
            if report.state == FileState::NotArchived && file.flags & HS_EXISTS != 0 {
                report.copies =
                    self.archive(path, &file)?.stat(file.fid).into_iter().map(Into::into).collect();
            }
            Ok(report)
        });
        result.unwrap_or_else(|error| FileReport::unchecked(path, error.to_string()))
    }

    fn check(&self, path: &Path) -> Result<FileReport> {
        for _ in 0..MAX_ATTEMPTS {
            let before = self.snapshot(path)?;
            let report = self.compare(path, &before)?;
            // A concurrent archive or remove request replaces copies, which can look like damage. Report a
            // problem only if the file's state has not changed during the check.
            if !report.state.is_problem() || self.snapshot(path)? == before {
                return Ok(report);
            }
        }
        Err("the file keeps changing".into())
    }

    fn snapshot(&self, path: &Path) -> Result<Snapshot> {
        let file = read_hsm_file(path)?;
        let needs_copy =
            file.flags & HS_RELEASED != 0 || file.flags & (HS_ARCHIVED | HS_DIRTY) == HS_ARCHIVED;
        let is_selected = self.selected_ids.is_empty() || self.selected_ids.contains(&file.archive_id);
        let expected = if needs_copy && is_selected { Some(expected(path, &file)?) } else { None };
        Ok(Snapshot { file, expected })
    }

    fn compare(&self, path: &Path, Snapshot { file, expected }: &Snapshot) -> Result<FileReport> {
        let released = file.flags & HS_RELEASED != 0;
        let mut report = FileReport::new(path, FileState::NotArchived);
        report.file = Some(FileFacts {
            fid: file.fid.to_string(),
            archive_id: file.archive_id,
            size: file.size,
            released,
        });
        if let Some(expected) = expected {
            let archive = self.archive(path, file)?;
            let mut findings = archive.verify(file.fid, expected, self.depth, &self.control);
            separate_unreadable_copies(&archive, &mut findings);
            if self.depth == Depth::Checksum
                && let Err(error) = repair_reference(path, file.fid, expected, &findings)
            {
                print_error(&format!("warning: {}: {error}", path.display()));
            }

            let is_old = |finding: &Finding| {
                archive.old_destinations().all().any(|old| old.name() == finding.destination)
            };
            report.is_in_old_destination = findings.iter().any(is_old);
            report.copies = findings.into_iter().map(CopyReport::from).collect();
            report.state = FileState::of(&report.copies, released);
            if !report.state.is_problem()
                && let Some(obstacle) = self.obstacle(file, &report)
            {
                report.state = FileState::Unchecked;
                report.error = Some(obstacle.to_owned());
            }
        }
        Ok(report)
    }

    /// Returns why a file must not pass although its copies are good.
    fn obstacle(&self, file: &HsmFile, report: &FileReport) -> Option<&'static str> {
        if file.flags & (HS_RELEASED | HS_LOST) == HS_RELEASED | HS_LOST {
            Some(
                "the copy is good, but Lustre refuses to restore a file with the flag `lost`; run `lfs hsm_clear --lost`",
            )
        } else if self.has_given_destinations && report.is_in_old_destination {
            Some("the file's only copy is in an `old_destination`, and not in the given destination")
        } else {
            None
        }
    }

    fn archive(&self, path: &Path, file: &HsmFile) -> Result<Arc<Archive>> {
        let id = file.archive_id;
        let mut archives = self.archives.lock();
        if let Some(archive) = archives.get(&(file.device, id)) {
            return Ok(Arc::clone(archive));
        }

        let location =
            self.locations.of(id).ok_or_else(|| format!("archive {id} has no destination on this host"))?;
        let mount = mount_of(&path.canonicalize()?)?;
        let archive = Arc::new(self.locations.open(location, &mount)?);
        archives.insert((file.device, id), Arc::clone(&archive));
        Ok(archive)
    }
}

/// Distinguishes an unreadable copy from an unavailable destination, which stops the audit. One copy on a bad
/// sector must not stop it, or no audit could get past that copy.
fn separate_unreadable_copies(archive: &Archive, findings: &mut [Finding]) {
    for finding in findings {
        if let Err(Error::Unavailable(message)) = &finding.result
            && is_available(archive, &finding.destination)
        {
            finding.result = Err(Error::Other { errno: libc::EIO, message: message.clone() });
        }
    }
}

fn is_available(archive: &Archive, name: &str) -> bool {
    match archive.destinations().iter().position(|own| own.name() == name) {
        Some(index) => archive.probe_destination(index, Adopt::Never).is_ok(),
        None => {
            archive.old_destinations().all().any(|old| old.name() == name && old.probe(Adopt::Never).is_ok())
        }
    }
}

/// Stores a reference, the extended attribute that names the archived version, on a file that has none or a
/// wrong one.
/// `findings` must come from a check that has read the data of the copies.
///
/// Does nothing unless all copies are good and have the same recorded checksum, and the file is unchanged. It
/// is no error if the reference is not permitted, or if a mover has just written one.
fn repair_reference(
    path: &Path,
    fid: Fid,
    expected: &Expected,
    findings: &[Finding],
) -> coordinatool_archive::Result<()> {
    let Some(version) = version_of_all_copies(findings) else { return Ok(()) };
    if expected.reference.is_some_and(|reference| reference.checksum == version.checksum) {
        return Ok(());
    }

    // Two things can have changed since the check: the path can now lead to another file, or the file can
    // have been archived again.
    let file = open(path)?;
    let references = References::read(&file, fid)?;
    // `expected.size` is `None` only for an empty file.
    let size = expected.size.unwrap_or(0);
    let is_unchanged = attributes::fid(&file).or_cannot("read the FID")? == fid
        && references.current() == expected.reference
        && file_properties::expected_copy(&file, fid, size)? == *expected;
    if is_unchanged {
        let _replacement = references.replace(&file, fid, version)?;
    }
    Ok(())
}

/// Returns `None` unless all copies are good and have the same recorded checksum.
fn version_of_all_copies(findings: &[Finding]) -> Option<Version> {
    let mut versions = findings.iter().map(|finding| finding.result.as_ref().ok()?.version);
    let first = versions.next()??;
    let all_agree = versions.all(|other| other.is_some_and(|other| other.checksum == first.checksum));
    if all_agree { Some(first) } else { None }
}

fn open(path: &Path) -> coordinatool_archive::Result<File> {
    File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path).or_cannot("open the file")
}

fn expected(path: &Path, state: &HsmFile) -> coordinatool_archive::Result<Expected> {
    file_properties::expected_copy(&open(path)?, state.fid, state.size)
}

pub(super) fn mount_of(path: &Path) -> Result<Mount> {
    let directory = path.ancestors().find(|path| path.is_dir()).unwrap_or(path);
    Ok(Mount::open(directory, None)?)
}
