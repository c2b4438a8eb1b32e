//! `ctool recover --ost`: searches a directory for the files that had data on a lost OST, and replaces them.

use std::collections::BTreeSet;

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::ports::{FileSystem, Target};
use coordinatool_policy_core::recover::lost_ost::Replacer;
use coordinatool_system::parallel;

use super::Site;
use super::report::Report;
use crate::archives::Attachment;
use crate::commands::output::warn;
use crate::commands::{Exit, Result};

const DIRECTORIES_PER_LISTING: usize = 1024;
const FILES_PER_BATCH: usize = 1024;

pub(super) fn run(site: &mut Site<'_>) -> Result<Exit> {
    let options = site.options;
    let lost_osts: Vec<_> = options.ost.iter().copied().map(OstIndex).collect();
    if !options.dry_run {
        check_that_osts_are_down(site, &lost_osts)?;
    }

    // Only a destination that is known to be the file system's own can give the new files their copies.
    let copies = site.copies_of(site.id, Attachment::OwnCopy(site.own_archives()?))?;
    if site.id.is_none() || copies.is_empty() {
        return Err(Exit::Failure.because(
            "no available `destination` in coordinatool.conf belongs to this file system; add it, and run \
             `coordinatool-mover --adopt`",
        ));
    }

    let lustre = &site.lustre;
    let _lock = if options.dry_run { None } else { Some(lustre.lock_recover()?) };
    let mut report = Report::new(lustre.mount_point(), options);
    let fids = find_files(site, &lost_osts, &mut report)?;

    if fids.is_empty() {
        // Files can still name an OST that has been removed from the configuration.
        let existing = lustre.osts()?;
        if let Some(ost) = lost_osts.iter().find(|lost| existing.iter().all(|ost| ost.index != **lost)) {
            return Err(Exit::Usage.because(format!("the file system has no OST {}", ost.0)));
        }
        warn("no file in this directory has data on the given OSTs; check the OST indexes");
    }

    report.start(fids.len() as u64);
    let dry_run = options.dry_run;
    for batch in fids.chunks(FILES_PER_BATCH) {
        let findings = parallel::map(options.threads.into(), batch, |fid| {
            let replacer = Replacer {
                file_system: lustre,
                rebuilder: lustre,
                damaged_files: lustre,
                copies: &copies,
                lost_osts: &lost_osts,
                dry_run,
            };
            replacer.replace(*fid)
        });
        findings.iter().flatten().for_each(|finding| report.add(finding));
    }
    Ok(report.finish())
}

/// Fails if one of `lost_osts` responds. A file on a working OST can be open for writing and not yet be
/// marked as dirty. Replacing that file with its copy would lose the new data.
fn check_that_osts_are_down(site: &Site<'_>, lost_osts: &[OstIndex]) -> Result<()> {
    for ost in site.lustre.osts()? {
        if lost_osts.contains(&ost.index) && (ost.used_bytes > 0 || ost.available_bytes > 0) {
            return Err(Exit::Usage.because(format!(
                "OST {0} responds, so it does not count as lost; if its data is lost, run `lctl set_param \
                 osc.{1}-OST{0:04x}-*.active=0` on this client first",
                ost.index.0,
                site.lustre.fsname()
            )));
        }
    }
    Ok(())
}

/// Returns each affected file below the target once, however many names it has.
fn find_files(site: &Site<'_>, lost_osts: &[OstIndex], report: &mut Report<'_>) -> Result<Vec<Fid>> {
    let Some(top) = site.lustre.open_path(&site.target)? else {
        return Err(Exit::Usage.because("the directory to search does not exist"));
    };

    let mut files = BTreeSet::new();
    let mut directories = vec![top.info().fid];
    while !directories.is_empty() {
        let batch = directories.split_off(directories.len().saturating_sub(DIRECTORIES_PER_LISTING));
        let results = site.lustre.list_files_on_osts(lost_osts, &batch, &mut |entries| {
            for entry in entries {
                if entry.attributes.file_type == FileType::Directory {
                    directories.push(entry.fid);
                } else {
                    files.insert(entry.fid);
                }
            }
            Ok(())
        })?;

        for error in results.into_iter().filter_map(std::result::Result::err) {
            warn(&error.to_string());
            report.mark_incomplete();
        }
    }
    Ok(files.into_iter().collect())
}
