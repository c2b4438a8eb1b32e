//! `ctool status`: the status of the services on one host, or of the whole site.

mod alerts;
mod lists;
mod query;
mod report;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use coordinatool_cli_common::console::{plain, print, print_error};
use coordinatool_cli_common::table::screen;

use self::query::collect;
pub(crate) use self::query::is_not_served;
use crate::nagios;
use crate::options::tree::{OverviewOptions, SiteList};
use crate::outcome::{CommandResult, Outcome, block_on, exit_code, print_json, runtime};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn run(options: &OverviewOptions) -> ExitCode {
    if let Some(list) = options.list {
        return exit_code(block_on(show_list(list, options)));
    }
    if !options.nagios {
        return exit_code(block_on(show(options)));
    }
    match runtime().and_then(|runtime| runtime.block_on(collect(options))) {
        Ok(report) => nagios::report(report.problems(), &report.describe_health()),
        Err(error) => nagios::report_unknown(error.message()),
    }
}

async fn show(options: &OverviewOptions) -> CommandResult {
    loop {
        let mut report = collect(options).await?;
        if options.json {
            print_json(&report)?;
        } else if options.watch {
            let text = report.render();
            let errors: Vec<&str> = report.errors.iter().map(|error| error.text()).collect();
            print(&screen(&(text + &plain(&errors.join("\n"))), io::stdout().is_terminal()));
        } else {
            print(&report.render());
            report.errors.iter().for_each(|error| print_error(error.text()));
        }

        if !options.watch {
            return Ok(if report.errors.is_empty() { Outcome::Done } else { Outcome::Failed });
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

async fn show_list(list: SiteList, options: &OverviewOptions) -> CommandResult {
    loop {
        let report = lists::query(options).await?;
        if options.json {
            print_json(&lists::as_json(list, &report))?;
        } else if options.watch {
            print(&screen(&lists::render(list, &report), io::stdout().is_terminal()));
        } else {
            print(&lists::render(list, &report));
        }

        if !options.watch {
            return Ok(Outcome::Done);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}
