//! `ctool policy preview`. It selects files with the same code as a run.

mod files;
mod for_api;

use std::path::Path;

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::policy::PreviewOptions;
use coordinatool_cli_common::table::Table;
use coordinatool_cli_common::text::{size, span};
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::rule::{Mode, RunEnd};
use coordinatool_policy_core::decision::Decider;
use coordinatool_policy_core::paths::Paths;
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::Index;
use coordinatool_policy_core::purge::EmptyDirectories;
use coordinatool_policy_core::runner::selection::{Candidate, Nominated, Selected, Selection};
use coordinatool_policy_core::runner::space_to_free::SpaceToFree;
use coordinatool_policy_core::{Fid, Step};
use serde::Serialize;

pub(crate) use self::for_api::preview_rule;
use super::output::{FilePath, amount, mode_name, print_json, print_table};
use super::site::Site;
use super::watermark::WatermarkLevel;
use super::{Exit, Result, freshness};

#[derive(Serialize)]
struct Preview<'a> {
    rule: &'a str,
    action: &'static str,
    mode: Mode,
    matching: Amount,
    uncertain: Amount,
    waiting: Amount,
    deferred: Amount,
    next_run: Amount,
    capped: bool,
    watermark: Option<WatermarkLevel>,
    /// While usage is below the high watermark: the amount that a run would take once usage reaches it.
    at_watermark: Option<Amount>,
    /// The notice period of a purge rule.
    #[serde(skip)]
    notice: Option<std::time::Duration>,
    /// The old empty directories of a purge rule that removes them.
    #[serde(rename = "empty_directories", skip_serializing_if = "Option::is_none")]
    directory_count: Option<usize>,
    #[serde(skip)]
    directories: Vec<Fid>,
}

#[derive(Serialize)]
struct ListedFile<'a> {
    rule: &'a str,
    #[serde(flatten)]
    path: FilePath,
    fid: String,
    size: u64,
}

/// Shows what the rules would take according to the index, and changes nothing. The exit code is a failure if
/// the index is incomplete, or if a rule cannot be previewed.
pub(super) fn run(options: &PreviewOptions) -> Result<Exit> {
    let common = &options.common;
    let (file, rule) = file_and_rule(options)?;
    let site = Site::open(file)?;
    let rules = selected_rules(&site, rule)?;
    let mut is_complete = freshness::warn_and_check_complete(&site)?;

    let mut table = Table::new(&["RULE", "ACTION", "MODE", "MATCHING", "NEXT RUN, UP TO"]);
    for rule in rules {
        // An error of one rule, such as a missing pool, does not hide the others.
        let (mut preview, selected) = match Preview::new(&site, rule) {
            Ok(result) => result,
            Err(error) => {
                print_error(&format!("cannot preview the rule `{}`: {}", rule.name, error.message));
                is_complete = false;
                continue;
            }
        };

        if options.list {
            let files = preview.decide_files(&site, rule, selected)?;
            print_files(&site, rule, preview.with_directories(&files), common.json)?;
        }
        if common.json {
            print_json(&preview);
        } else {
            preview.add_to(&mut table);
        }
    }

    print_table(&table);
    Ok(Exit::success_if(is_complete))
}

/// Interprets the positional argument. It is the name of a rule unless it looks like a file, or is one.
fn file_and_rule(options: &PreviewOptions) -> Result<(Option<&Path>, Option<&str>)> {
    let (policy, rule) = (options.common.policy.as_deref(), options.rule.as_deref());
    let Some(argument) = options.rule_or_file.as_deref() else { return Ok((policy, rule)) };

    let name =
        argument.to_str().filter(|name| !["/", ".yaml", ".yml"].iter().any(|part| name.contains(part)));
    let is_file = argument.metadata().is_ok_and(|found| !found.is_dir());
    match (policy, rule, name) {
        (Some(_), None, Some(name)) => Ok((policy, Some(name))),
        (None, None, Some(name)) if !is_file => Ok((None, Some(name))),
        (None, ..) => Ok((Some(argument), rule)),
        (Some(_), ..) => {
            Err(Exit::Usage.because("give the policy file either as an argument or with --policy"))
        }
    }
}

/// Returns the rule with this name, or all rules.
fn selected_rules<'a>(site: &'a Site, name: Option<&str>) -> Result<Vec<&'a Rule>> {
    let all = site.config.policy.rules.iter();
    let rules: Vec<_> = all.filter(|rule| name.is_none_or(|name| name == rule.name)).collect();
    if rules.is_empty() {
        let missing = name.map_or("rules".to_owned(), |name| format!("rule `{name}`"));
        return Err(Exit::NoMatch.because(format!("the policy file has no {missing}")));
    }
    Ok(rules)
}

fn select(site: &Site, rule: &Rule, space_to_free: Option<SpaceToFree>) -> Result<Selected> {
    let decider = Decider { policy: &site.config.policy, rule, now: site.now };
    let mut selection = Selection::new(space_to_free).counting_waiting_files();
    while selection.read_next_page(&decider, &site.index)? == Step::Busy {}
    Ok(selection.finish(&rule.limits, &site.index)?)
}

fn empty_directories(site: &Site, rule: &Rule) -> Result<Vec<Fid>> {
    let decider = Decider { policy: &site.config.policy, rule, now: site.now };
    let mut directories = EmptyDirectories::default();
    while directories.read_next_page(&decider, &site.index)? == Step::Busy {}
    Ok(directories.found)
}

/// Prints the files of a rule's next run. `files` has the FID and the size of each.
fn print_files(site: &Site, rule: &Rule, files: impl Iterator<Item = (Fid, u64)>, json: bool) -> Result<()> {
    let mut paths = Paths::default();
    for (fid, bytes) in files {
        let path = path_of(site, fid, &mut paths)?;
        if json {
            print_json(&ListedFile { rule: &rule.name, path, fid: fid.to_string(), size: bytes });
        } else {
            say(&format!("{}  {:>8}  {path}", rule.name, size(bytes)));
        }
    }
    Ok(())
}

fn path_of(site: &Site, fid: Fid, paths: &mut Paths) -> Result<FilePath> {
    Ok(match site.index.row(fid)? {
        Some(row) => site.path_or_fid(paths.of(&row.entry, &site.index)?, fid),
        None => site.path_or_fid(site.index.deleted_file(fid)?.and_then(|file| file.path).as_deref(), fid),
    })
}

impl<'a> Preview<'a> {
    /// Returns the preview of a rule, and the candidates of its next run. If a watermark is not reached, the
    /// candidates are those of the run that would start at the watermark.
    fn new(site: &Site, rule: &'a Rule) -> Result<(Self, Selected)> {
        let watermark = WatermarkLevel::measure(site, rule)?;

        // The first pass over the index ignores the watermark, and counts all matching files. The second one
        // selects only those on the full OSTs.
        let mut selected = select(site, rule, None)?;
        let Nominated { eligible, uncertain, deferred, waiting } = selected.nominated;
        if let Some(level) = &watermark {
            selected = select(site, rule, Some(level.space_to_free.clone()))?;
        }

        // `capped` means that the rule's `limits` leave files to later runs. A watermark run is not capped if
        // it needs only some of its candidates.
        let needs_all_candidates = selected.amount.files == selected.candidates.len() as u64;
        let amount = selected.amount_of_all_rounds;
        let takes_all_files = amount.files == eligible.files + uncertain.files;
        let capped = selected.end_if_exhausted == RunEnd::Capped && needs_all_candidates && !takes_all_files;

        let directories = empty_directories(site, rule)?;
        let takes_directories = rule.action.purge().is_some_and(|purge| purge.empty_directories.is_some());

        let would_act_now = watermark.as_ref().is_none_or(|level| level.reached);
        let preview = Self {
            rule: &rule.name,
            action: rule.action.name(),
            mode: site.mode(rule)?,
            matching: eligible,
            uncertain,
            waiting,
            deferred,
            next_run: if would_act_now { amount } else { Amount::default() },
            capped,
            watermark,
            at_watermark: if would_act_now { None } else { Some(amount) },
            notice: rule.action.purge().filter(|purge| purge.age.is_some()).map(|purge| purge.notice),
            directory_count: if takes_directories { Some(directories.len()) } else { None },
            directories,
        };
        Ok((preview, selected))
    }

    /// Returns the FID and the size of each file, and then of each empty directory.
    fn with_directories(&self, files: &[Candidate]) -> impl Iterator<Item = (Fid, u64)> {
        let directories = self.directories.iter().map(|fid| (*fid, 0));
        files.iter().map(|file| (file.fid, file.size)).chain(directories)
    }

    fn add_to(&self, table: &mut Table) {
        table.row(vec![
            self.rule.to_owned(),
            self.action.to_owned(),
            mode_name(self.mode).to_owned(),
            amount(self.matching),
            amount(self.next_run),
        ]);
        for note in self.notes() {
            table.line(format!("    {note}"));
        }
    }

    /// Explains why the files of the next run differ from the files that match the rule.
    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(level) = &self.watermark {
            notes.push(level.describe());
        }
        if let Some(taken) = self.at_watermark {
            notes.push(format!(
                "if usage reached the high watermark, a run would act on up to {}",
                amount(taken)
            ));
        }
        if let Some(notice) = self.notice {
            notes.push(format!(
                "a run lists the matching files for their owners; the files are purged at the earliest {} \
                 later",
                span(notice)
            ));
        }
        if let Some(count) = self.directory_count {
            notes.push(format!(
                "old empty directories: {count}; an old parent directory is also removed when it becomes \
                 empty"
            ));
        }
        if self.capped {
            notes.push("the rule's `limits` leave the remaining files to later runs".to_owned());
        }

        for (files, label) in [
            (self.waiting, "still in the quiet time or grace period"),
            (self.uncertain, "possibly matching, depending on xattrs or hard links"),
            (self.deferred, "waiting for a retry"),
        ] {
            if files.files > 0 {
                notes.push(format!("{label}: {}", amount(files)));
            }
        }
        notes
    }
}
