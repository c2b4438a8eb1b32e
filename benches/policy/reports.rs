//! The survey, and the reports that `ctool du` takes from it.

use std::time::Instant;

use coordinatool_base::time::{Now, Wall};
use coordinatool_policy_api::survey::history::DailyUsage;
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_core::Step;
use coordinatool_policy_core::config::{self, NoAccounts};
use coordinatool_policy_core::ports::{Clock, Index, Transaction};
use coordinatool_policy_core::survey::Survey;
use coordinatool_policy_core::survey::history::load_day;
use coordinatool_policy_core::survey::report::Report;

use crate::engine::Engine;
use crate::measure::measure;
use crate::synthetic::NOW;

const POLICY: &str = "mount: /mnt/lustre\nchangelog_user: none\nrules: [{name: archive, action: archive}]";
const DAY_SECONDS: i64 = 86_400;

/// A clock that always returns the time from which the ages of the synthetic files are counted.
struct FixedClock;

impl Clock for FixedClock {
    fn now(&self) -> Now {
        Now { mono: Default::default(), wall: Wall(NOW.0 * 1_000_000_000) }
    }
}

pub fn survey_and_load(engine: &Engine, rows: u64) {
    let index = &engine.index;
    let config = config::parse(POLICY, &NoAccounts).unwrap().config;
    measure("survey", "rows", || {
        let mut survey = Survey::new(Vec::new());
        while survey.step(&config, index, &FixedClock).unwrap() == Step::Busy {}
        rows
    });

    let started = Instant::now();
    let report = Report::load(index).unwrap().unwrap();
    let bytes = index.document(Report::KEY).unwrap().unwrap().len();
    println!(
        "  loading the report: {:.3} s for {bytes} bytes, {} users and {} directories",
        started.elapsed().as_secs_f64(),
        report.profiles.by_user.owners.len(),
        report.directories.totals.len(),
    );

    let bytes = copy_users_to_each_day(index);
    let started = Instant::now();
    let days = DailyUsage::kept_days(NOW).map(|day| load_day(index, OwnerKind::User, day).unwrap());
    let owner_days: usize = days.map(|day| day.unwrap().owners.len()).sum();
    let seconds = started.elapsed().as_secs_f64();
    println!("  loading a year of history: {seconds:.3} s for {bytes} bytes and {owner_days} rows");
}

/// Stores the users' usage for each day of a year, and returns the total size of those documents.
fn copy_users_to_each_day(index: &dyn Index) -> usize {
    let days = DailyUsage::kept_days(NOW);
    let key = |day: i64| format!("history/user/{}", day % days.clone().count() as i64);
    let today = index.document(&key(*days.end())).unwrap().unwrap();

    let mut transaction = Transaction::default();
    for day in days.clone() {
        let text = today.replacen(&NOW.0.to_string(), &(day * DAY_SECONDS).to_string(), 1);
        transaction.put_documents.push((key(day), text));
    }
    index.commit(&transaction).unwrap();
    transaction.put_documents.iter().map(|(_, text)| text.len()).sum()
}
