//! The modes that work on an archive and exit. They need no coordinator.

mod import;
mod rebind;
mod target;

use std::path::Path;

use coordinatool_archive::{Adopt, Destination, check_not_handed_over};
use coordinatool_base::error::Result;
use coordinatool_destinations::{ArchiveLocation, Locations};
use coordinatool_system::service::Failure;
pub(crate) use import::import;
pub(crate) use rebind::rebind;
pub use rebind::{InvalidFid, RebindListError, parse_rebind_list};

use crate::options::Options;
use crate::{system_failure, user_failure};

const LIST_PAGE_SIZE: usize = 10_000;

pub(crate) fn adopt(options: &Options, locations: &Locations, mount: &Path) -> Result<(), Failure> {
    // Accept only one archive per command. With several, one of them could appear empty only because its file
    // system is not mounted, and would be marked by accident.
    let location = only_archive(locations)?;
    let archive = locations.open(location, &crate::open_mount(mount)?).map_err(user_failure)?;
    let archive = archive.with_views(location.views_of(crate::PROGRAM));
    for (index, destination) in archive.destinations().iter().enumerate() {
        if options.dry_run {
            println!("would mark {} as an archive", destination.name());
        } else {
            archive.adopt_destination(index, Adopt::EvenIfEmpty).map_err(system_failure)?;
            println!("{} is marked as an archive", destination.name());

            let others = archive.forget_other_directories(index).map_err(system_failure)?;
            for other in others.iter().filter(|other| other.is_used) {
                eprintln!(
                    "{}: warning: the mover {} has used another directory or bucket as {}. Its copies cannot be \
                     restored from here; `ctool copy verify` lists the files that lack a copy",
                    crate::PROGRAM,
                    other.mover,
                    destination.name()
                );
            }
        }
    }
    Ok(())
}

/// Marks the destinations of all selected archives as handed over. If marking one destination fails,
/// continues with the others, except with `--abort-on-error`.
pub(crate) fn hand_over(options: &Options, locations: &Locations, mount: &Path) -> Result<(), Failure> {
    let mount = crate::open_mount(mount)?;
    let mut results = ResultCounter::new(options);
    for location in &locations.archives {
        let archive = locations.open(location, &mount).map_err(user_failure)?;
        for (index, destination) in archive.destinations().iter().enumerate() {
            let result = if options.dry_run {
                archive.probe_destination(index, Adopt::Never)
            } else {
                archive.hand_over(index)
            };
            if result.is_ok() {
                let verb = if options.dry_run { "would be" } else { "is" };
                println!("{} {verb} handed over", destination.name());
            }
            results.add(result.map_err(Into::into))?;
        }
    }
    results.finish("handed over")
}

pub(crate) fn max_sequence(locations: &Locations, mount: &Path) -> Result<(), Failure> {
    let mount = crate::open_mount(mount)?;
    let mut sequence = 0;
    for archive in &locations.archives {
        for destination in locations.open(archive, &mount).map_err(user_failure)?.destinations() {
            let mut after = None;
            while let page @ [.., last] =
                &destination.list(after, LIST_PAGE_SIZE).map_err(system_failure)?[..]
            {
                sequence = page.iter().map(|fid| fid.seq).fold(sequence, u64::max);
                after = Some(*last);
            }
        }
    }
    println!("max_sequence: {sequence:#x}");
    Ok(())
}

pub(crate) fn upgrade(options: &Options, locations: &Locations) -> Result<(), Failure> {
    let directories: Vec<_> =
        only_archive(locations)?.all().filter_map(|one| locations.open_directory(one)).collect();
    if directories.is_empty() {
        return Err(user_failure("--archive-upgrade needs an archive directory"));
    }
    for directory in directories {
        check_not_handed_over(&directory).map_err(system_failure)?;
        if options.dry_run {
            println!("would convert {}", directory.name());
        } else {
            println!(
                "copies moved in {}: {}",
                directory.name(),
                directory.upgrade().map_err(system_failure)?
            );
        }
    }
    Ok(())
}

fn only_archive(locations: &Locations) -> Result<&ArchiveLocation, Failure> {
    match &locations.archives[..] {
        [archive] => Ok(archive),
        _ => Err(user_failure("several archives are configured; select one with --archive")),
    }
}

/// Counts the results of a mode that continues after errors.
struct ResultCounter<'a> {
    options: &'a Options,
    succeeded: u64,
    failed: u64,
}

impl<'a> ResultCounter<'a> {
    fn new(options: &'a Options) -> Self {
        Self { options, succeeded: 0, failed: 0 }
    }

    /// Fails only with `--abort-on-error`.
    fn add(&mut self, result: Result) -> Result<(), Failure> {
        match result {
            Ok(()) => self.succeeded += 1,
            Err(error) if self.options.abort_on_error => return Err(system_failure(error)),
            Err(error) => {
                eprintln!("{}: {error}", crate::PROGRAM);
                self.failed += 1;
            }
        }
        Ok(())
    }

    fn finish(self, done: &str) -> Result<(), Failure> {
        let would_be = if self.options.dry_run { "would be " } else { "" };
        let summary = format!("{} {would_be}{done}, {} failed", self.succeeded, self.failed);
        if self.failed > 0 {
            return Err(Failure::System(summary));
        }
        if self.options.quiet == 0 {
            println!("{summary}");
        }
        Ok(())
    }
}
