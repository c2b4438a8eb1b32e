//! `ctool du`. This file selects the files or the survey to answer from; its submodules compute the sums and
//! render them.

mod history;
mod render;
mod sheet;
mod summation;

use std::io::IsTerminal;

use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::du::Grouping;
use coordinatool_cli_common::policy::DuOptions;
use coordinatool_cli_common::table::columns;
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::paths::is_at_or_below;
use coordinatool_policy_core::ports::FileSystem;
use coordinatool_policy_core::survey::LARGE_INDEX_FILES;
use coordinatool_policy_core::survey::report::{self as survey, LARGEST_FILES};

use self::summation::Summation;
use super::output::{time, warn};
use super::search::Query;
use super::site::Site;
use super::{Exit, Result, freshness};

pub(super) fn run(options: &DuOptions) -> Result<Exit> {
    run_on(&Site::open_ignoring_rules(options.search.common.policy.as_deref())?, options)
}

/// Sums up the matching regular files. Directories and other types are not counted. If the search is
/// incomplete, the sums are still printed, but the exit code is a failure.
pub(super) fn run_on(site: &Site, options: &DuOptions) -> Result<Exit> {
    let json = options.search.common.json;
    if options.report.history {
        if site.requester.is_some() {
            return Err(Exit::Usage.because("only administrators can use --history"));
        }
        return history::print_days(site, &options.report, json);
    }

    let query = Query::new(site, &options.search)?;
    let mut summation = Summation::new(&options.report, &query.start_directory, site.shown_mount(), site.now);
    let is_complete = match survey_with_answer(site, options, &query)? {
        Some(survey) => {
            summation.add_survey(survey);
            freshness::warn_and_check_complete(site)?
        }
        None => query.for_each_match(site, &mut |file| summation.add(&file))?,
    };

    let report = summation.finish(is_complete);
    for warning in report.warnings() {
        warn(&warning);
    }
    print(&report.render(json, columns()));

    // JSON has a field for the time. A further line would break the programs that read CSV or the table,
    // and those that take standard error for a warning. Numbers from a survey have a warning with their age.
    if !json && std::io::stderr().is_terminal() {
        print_error(&format!("counted at {}", time(report.time())));
    }
    Ok(Exit::success_if(is_complete))
}

/// Returns the engine's last survey if it has counted exactly the selected files, and if the index is too
/// large to read in a moment.
fn survey_with_answer(site: &Site, options: &DuOptions, query: &Query) -> Result<Option<survey::Report>> {
    // The survey also counts the files that an ordinary user may not see.
    if site.requester.is_some() {
        return Ok(None);
    }
    // A program cannot notice that numbers are old, unless it has asked for such numbers.
    let is_for_program = options.search.common.json || options.report.csv;
    if is_for_program && !options.report.survey {
        return Ok(None);
    }
    if options.report.fresh || options.search.deleted || options.search.purge || query.has_condition() {
        return Ok(None);
    }
    let Some(survey) = survey::Report::load(&site.index)? else { return Ok(None) };
    if !survey.profiles.complete || survey.profiles.total.all.files < LARGE_INDEX_FILES {
        return Ok(None);
    }

    let top = &query.start_directory;
    let has_answer = match (options.report.largest, options.report.by) {
        (Some(count), _) => top.is_empty() && usize::from(count) <= LARGEST_FILES,
        (None, Grouping::Directory) => {
            // The survey has no answer if `top` is a file, does not exist, or is newer than the survey. The
            // normal search handles these cases.
            let file_type = site.lustre.entry_at(top)?.map(|entry| entry.attributes.file_type);
            file_type == Some(FileType::Directory)
                && survey.directories.has_subdirectories_of(top)
                && survey.directories.totals.iter().any(|(path, _)| is_at_or_below(path, top))
        }
        (None, _) => top.is_empty(),
    };
    Ok(if has_answer { Some(survey) } else { None })
}
