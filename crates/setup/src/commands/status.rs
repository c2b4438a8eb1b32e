//! `ctool setup status`: compares all hosts with the site file, and reads their certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::count;

use super::{open, select_hosts};
use crate::control::Stage;
use crate::control::keys::Renewal;
use crate::control::remote::Hosts;
use crate::control::rollout::Rollout;
use crate::options::SiteAccess;
use crate::output;
use crate::report::{Change, Report};
use crate::site::{Role, Site};

/// How long before a certificate expires this command warns. The services and `ctool doctor` use the same
/// period.
const WARNING_PERIOD: Duration = Duration::from_secs(30 * 86_400);

pub(super) async fn run(access: &SiteAccess) -> Result {
    let (site, mut keys) = open(&access.site)?;
    let (selected, _) = select_hosts(access, &site, &keys)?;
    let hosts = Hosts { ssh_command: &access.ssh_command, overwrite: false };
    let rollout = Rollout::examine(&hosts, keys.bundles(&site, &selected, Renewal::Due)?).await?;
    print(&table(&site, &rollout));

    let mut problems = rollout.problems();
    problems.extend(output::postponed(&rollout.reports));
    let warning_time = (SystemTime::now() + WARNING_PERIOD).duration_since(UNIX_EPOCH)?.as_secs();
    for (host, report) in &rollout.reports {
        for unit in &report.starting {
            let problem = format!("{unit} is still starting, or keeps failing; see `journalctl -u '{unit}'`");
            problems.push((host.clone(), problem));
        }

        if let Some(expiry) = report.first_expiry.as_ref().filter(|expiry| expiry.time < warning_time) {
            let verb = if expiry.path.ends_with("/ca.crt") { "replace-authority" } else { "renew" };
            let problem =
                format!("{} is valid only until {}; run `ctool setup {verb}`", expiry.path, expiry.date);
            problems.push((host.clone(), problem));
        }
    }
    output::print_problems(&problems);

    let is_replacing = keys.stage() != Stage::Single;
    if is_replacing {
        print_error("the authority is only partly replaced; finish with `ctool setup replace-authority`");
    }
    if rollout.reports.iter().any(|(_, report)| report.has_changes()) {
        return Err(
            "some hosts differ from the site file; `ctool setup apply` shows and makes the changes".into()
        );
    }
    if is_replacing || !problems.is_empty() { Err("the site needs attention".into()) } else { Ok(()) }
}

fn table(site: &Site, rollout: &Rollout) -> String {
    let roles = |host: &str| site.roles(host).map(Role::key).collect::<Vec<_>>().join(",");
    let mut rows = Vec::new();
    for (host, report) in &rollout.reports {
        let date = report.first_expiry.as_ref().map(|expiry| expiry.date.clone()).unwrap_or_default();
        rows.push((host.as_str(), [roles(host), state(report), date]));
    }
    for (host, _) in &rollout.errors {
        rows.push((host.as_str(), [roles(host), "unknown".to_owned(), String::new()]));
    }

    let mut table = Table::new(&["HOSTS", "ROLES", "STATE", "CERTIFICATES UNTIL"]);
    for (hosts, cells) in output::by_text(rows) {
        table.row([hosts].into_iter().chain(cells).collect());
    }
    let mut text = String::new();
    table.print(columns(), &mut text);
    text
}

fn state(report: &Report) -> String {
    let edited_files = report.files.iter().filter(|file| file.change == Change::KeepEdit).count();
    if !report.obstacles.is_empty() {
        "blocked".to_owned()
    } else if report.has_changes() {
        "needs apply".to_owned()
    } else if report.has_postponed_start() {
        "cannot start".to_owned()
    } else if !report.starting.is_empty() {
        "not running".to_owned()
    } else if edited_files > 0 {
        format!("up to date, {} edited", count(edited_files as u64, "file"))
    } else {
        "up to date".to_owned()
    }
}
