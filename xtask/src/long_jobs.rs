//! The checks that take too long for every change, and the record of the commit at which each last passed.
//!
//! A job that passes leaves its result in the build directory. `cargo xtask record` copies the results into the
//! manual later, because the next job needs a clone without changes too.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::process::{CommandExt, command};
use crate::{Result, workspace};

const PAGE: &str = "docs/status.md";
const TABLE_HEADER: &str = "| Job | Last passed at | Date | Minutes | Processors |\n|---|---|---|---|---|\n";

pub struct LongJob {
    pub name: &'static str,
    /// A bash script that runs in the root of the workspace. It installs and builds what it needs.
    pub script: &'static str,
}

pub const LONG_JOBS: &[LongJob] = &[
    LongJob { name: "seeds", script: "cargo xtask sim --full" },
    LongJob { name: "mutations", script: "cargo xtask mutate" },
    LongJob { name: "stress", script: "tests/run.sh stress" },
    LongJob {
        name: "lustre-versions",
        script: "for version in 2.17.0 2.17.57; do COORDINATOOL_TEST_LUSTRE=$version \
            tests/run.sh --test hsm registration:: adoption:: handover:: takeovers::; done",
    },
    LongJob { name: "site", script: "tests/demo_site.sh --full" },
    LongJob { name: "soak", script: "tests/soak.sh" },
    LongJob { name: "upgrade", script: "tests/upgrade.sh" },
    LongJob { name: "released", script: "tests/released/run.sh" },
    LongJob { name: "packages", script: "tests/packages.sh; tests/fresh_host.sh target/packages-dev" },
    LongJob { name: "rhel8", script: "tests/rhel8.sh" },
    LongJob { name: "release", script: "tests/release.sh" },
    LongJob { name: "features", script: "cargo xtask features" },
    LongJob {
        name: "rustdoc",
        script: "RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --keep-going",
    },
];

/// The abbreviated id of a git commit.
#[derive(PartialEq)]
pub struct Commit(String);

/// Returns the commit that is checked out, or `None` if a file differs from that commit.
pub fn unchanged_commit() -> Result<Option<Commit>> {
    if !command("git").args(["status", "--porcelain"]).read()?.is_empty() {
        return Ok(None);
    }
    let id = command("git").args(["rev-parse", "--short=8", "HEAD"]).read()?;
    Ok(Some(Commit(id.trim().to_owned())))
}

/// Saves that a job has passed. `at_start` is the result of [`unchanged_commit`] before the job ran.
pub fn save_pass(job: &str, at_start: Option<Commit>, time: Duration) -> Result {
    let (Some(before), Some(after)) = (at_start, unchanged_commit()?) else {
        println!("The result of {job} is not saved, because the clone has uncommitted changes.");
        return Ok(());
    };
    if before != after {
        println!("The result of {job} is not saved, because another commit was checked out meanwhile.");
        return Ok(());
    }

    let date = command("date").args(["--utc", "+%F"]).read()?;
    let minutes = time.as_secs().div_ceil(60);
    let processors = std::thread::available_parallelism()?;
    let row = format!("{}{} | {} | {minutes} | {processors} |\n", row_start(job), after.0, date.trim());
    fs::create_dir_all(results_directory())?;
    fs::write(results_directory().join(job), row)?;
    println!("{job} has passed at {}. `cargo xtask record` writes that into {PAGE}.", after.0);
    Ok(())
}

/// `cargo xtask record`: writes the saved results into the table of the manual.
pub fn record() -> Result {
    let mut results = String::new();
    for job in LONG_JOBS {
        let path = results_directory().join(job.name);
        if path.exists() {
            let row = workspace::read(&path)?;
            if !is_result_of(job.name, &row) {
                return Err(format!("{} is damaged; delete it, or run the job again", path.display()).into());
            }
            results += &row;
        }
    }

    let page = with_results(&workspace::read(PAGE)?, &results)?;
    fs::write(PAGE, page)?;
    println!(
        "{PAGE} has the results of {} jobs from {}",
        results.lines().count(),
        results_directory().display()
    );
    Ok(())
}

/// Returns whether `text` is one whole row of the table, and that of `job`.
fn is_result_of(job: &str, text: &str) -> bool {
    text.starts_with(&row_start(job)) && text.ends_with(" |\n") && text.matches('|').count() == 6
}

fn date_of(row: &str) -> Option<&str> {
    row.split('|').nth(3).map(str::trim)
}

/// Returns the page with one row for each job. A job keeps its old row if `results` has none, or an earlier one.
fn with_results(page: &str, results: &str) -> Result<String> {
    let (before, rest) = page.split_once(TABLE_HEADER).ok_or(format!("{PAGE} has no table of long jobs"))?;
    let table_length =
        rest.split_inclusive('\n').take_while(|line| line.starts_with('|')).map(str::len).sum();
    let (old_rows, after) = rest.split_at(table_length);

    let mut page = format!("{before}{TABLE_HEADER}");
    for job in LONG_JOBS {
        let start = row_start(job.name);
        match old_rows
            .lines()
            .chain(results.lines())
            .filter(|row| row.starts_with(&start))
            .max_by_key(|row| date_of(row))
        {
            Some(row) => page += row,
            None => page += &format!("{start}no record | | | |"),
        }
        page.push('\n');
    }
    Ok(page + after)
}

fn row_start(job: &str) -> String {
    format!("| `{job}` | ")
}

fn results_directory() -> PathBuf {
    workspace::target_directory().join("long-jobs")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::areas::AREAS;

    #[test]
    fn a_new_result_replaces_only_the_row_of_its_job() {
        let old = format!(
            "Before\n{TABLE_HEADER}| `seeds` | old |\n| `site` | old |\n| `gone` | old |\n\n| After |\n"
        );
        let new = with_results(&old, "| `site` | new |\n").unwrap();

        assert!(new.starts_with("Before\n") && new.ends_with("|\n\n| After |\n"), "{new}");
        for row in ["| `seeds` | old |\n", "| `site` | new |\n", "| `rhel8` | no record |"] {
            assert!(new.contains(row), "{new}");
        }
        assert!(!new.contains("| `site` | old |") && !new.contains("gone"), "{new}");
        assert!(with_results("no table", "").is_err());
    }

    #[test]
    fn an_earlier_or_damaged_result_replaces_no_row() {
        let row = |date| format!("| `site` | 11111111 | {date} | 3 | 2 |\n");
        let page = with_results(&format!("{TABLE_HEADER}{}", row("2026-02-01")), &row("2026-01-31")).unwrap();
        assert!(page.contains(&row("2026-02-01")), "{page}");

        let whole = row("2026-02-01");
        assert!(is_result_of("site", &whole) && !is_result_of("seeds", &whole));
        assert!(!is_result_of("site", &whole[..20]) && !is_result_of("site", &whole.repeat(2)));
    }

    #[test]
    fn the_manual_has_a_row_for_each_job() {
        let page = workspace::read(workspace::root().join(PAGE)).unwrap();
        assert_eq!(with_results(&page, "").unwrap(), page, "run `cargo xtask record`");
    }

    #[test]
    fn the_workflow_runs_each_area_and_each_job() {
        let workflow = workspace::read(workspace::root().join(".github/workflows/ci.yml")).unwrap();
        let areas: Vec<&str> = AREAS.iter().map(|area| area.name).collect();
        let jobs: Vec<&str> = LONG_JOBS.iter().map(|job| job.name).collect();

        for list in [format!("area: [{}]", areas.join(", ")), format!("job: [{}]", jobs.join(", "))] {
            assert!(workflow.contains(&list), "the workflow lacks `{list}`");
        }
    }

    #[test]
    fn the_workflow_uses_the_oldest_supported_rust() {
        let workflow = workspace::read(workspace::root().join(".github/workflows/job.yml")).unwrap();
        let image = concat!("image: rust:", env!("CARGO_PKG_RUST_VERSION"), "-");
        assert!(workflow.contains(image), "the workflow lacks `{image}`");
    }
}
