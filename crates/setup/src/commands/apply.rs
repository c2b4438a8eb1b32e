//! `ctool setup apply`, `renew` and `replace-authority`: change all hosts over ssh.

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::count;

use super::{Confirm, NotConfirmed, directory_of, open, select_hosts};
use crate::control::Stage;
use crate::control::cross_check::Services;
use crate::control::keys::{Keys, Renewal};
use crate::control::remote::Hosts;
use crate::control::rollout::Rollout;
use crate::options::ApplyOptions;
use crate::output;
use crate::site::{Site, node_set};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    Apply,
    Renew,
    ReplaceAuthority,
}

pub(super) async fn run(options: &ApplyOptions, goal: Goal, confirm: Confirm) -> Result {
    let ApplyOptions { change, access } = options;
    let (site, mut keys) = open(&access.site)?;
    let (selected, skipped) = select_hosts(access, &site, &keys)?;
    let hosts = Hosts { ssh_command: &access.ssh_command, overwrite: change.overwrite };

    // An interrupted replacement first repeats its last step, because some hosts may have missed it.
    if goal == Goal::ReplaceAuthority {
        begin_replacement(&site, &mut keys, &skipped)?;
    }
    let renewal = if goal == Goal::Renew { Renewal::All } else { Renewal::Due };
    let mut rollout = Rollout::examine(&hosts, keys.bundles(&site, &selected, renewal)?).await?;
    rollout.compare_hosts(&hosts, &site, Services::Ignore).await?;
    output::print_changes(&rollout.reports, change.verbose);
    output::print_warnings(&rollout.reports);
    require_no_problems(&rollout, "nothing was changed")?;
    warn_of_missed_steps(&rollout);

    let changed_hosts = rollout.reports.iter().filter(|(_, report)| report.has_changes()).count();
    match changed_hosts {
        0 => say("no changes"),
        _ => say(&format!("{} will change", count(changed_hosts as u64, "host"))),
    }
    if change.dry_run {
        return Ok(());
    }
    if (changed_hosts > 0 || goal == Goal::ReplaceAuthority) && !change.yes && !confirm() {
        return Err(NotConfirmed.into());
    }

    keys.set_ssh_command(&access.ssh_command);
    keys.commit()?;
    rollout.run(&hosts, &site).await?;
    while goal == Goal::ReplaceAuthority && keys.stage() != Stage::Single {
        keys.advance(&site)?;
        say(describe_step(keys.stage()));
        rollout = Rollout::examine(&hosts, keys.bundles(&site, &selected, Renewal::Due)?).await?;
        require_no_problems(&rollout, "the replacement has stopped; fix the cause and repeat the command")?;
        keys.commit()?;
        rollout.run(&hosts, &site).await?;
    }
    conclude(options, &site, &mut keys, &rollout, &skipped)
}

fn warn_of_missed_steps(rollout: &Rollout) {
    let behind = rollout.reports.iter().filter(|(_, report)| report.skips_replacement_step);
    let hosts: Vec<String> = behind.map(|(host, _)| host.clone()).collect();
    if !hosts.is_empty() {
        print_error(&format!(
            "warning: {} missed a step of the replacement of the certificate authority, so connections to and \
             from there can fail until setup has finished",
            node_set(&hosts)
        ));
    }
}

fn begin_replacement(site: &Site, keys: &mut Keys, skipped: &[String]) -> Result {
    if keys.is_new() {
        return Err("the site has no certificates yet; run `ctool setup apply`".into());
    }
    warn_of_certificates_issued_by_hand(keys)?;
    if !skipped.is_empty() {
        print_error(&format!(
            "warning: the other hosts will reject {} until you run `ctool setup apply` without --skip",
            node_set(skipped)
        ));
    }

    if keys.stage() == Stage::Single {
        keys.advance(site)?;
    }
    say(describe_step(keys.stage()));
    Ok(())
}

pub(super) fn warn_of_certificates_issued_by_hand(keys: &Keys) -> Result {
    let names = keys.issued_by_hand()?;
    if !names.is_empty() {
        print_error(&format!(
            "warning: these certificates from `ctool cert issue` become invalid, and you must issue them \
             again after the replacement: {}",
            names.join(", ")
        ));
    }
    Ok(())
}

/// Describes the step of a replacement that leads to `stage`.
pub(super) fn describe_step(stage: Stage) -> &'static str {
    match stage {
        Stage::TrustsNew => "step 1 of 3: all hosts trust both the old and the new authority",
        Stage::TrustsOld => "step 2 of 3: all hosts get certificates from the new authority",
        Stage::Single => "step 3 of 3: all hosts drop the old authority",
    }
}

fn require_no_problems(rollout: &Rollout, consequence: &str) -> Result {
    let problems = rollout.problems();
    output::print_problems(&problems);
    if problems.is_empty() { Ok(()) } else { Err(consequence.into()) }
}

/// Prints what remains for the administrator to do. Fails if a service could not start yet.
fn conclude(
    options: &ApplyOptions,
    site: &Site,
    keys: &mut Keys,
    rollout: &Rollout,
    skipped: &[String],
) -> Result {
    let former = keys.forget_former_hosts(site)?;
    let (gone, behind): (Vec<_>, Vec<_>) = skipped.iter().cloned().partition(|host| former.contains(host));
    if !gone.is_empty() {
        print_error(&format!(
            "warning: setup no longer manages {}, but could not delete the keys there because of --skip; to \
             make these keys invalid, run `ctool setup replace-authority`",
            node_set(&gone)
        ));
    }
    if !behind.is_empty() {
        say(&format!("skipped {}; run `ctool setup apply` again without --skip later", node_set(&behind)));
    }
    if keys.stage() != Stage::Single {
        print_error(
            "warning: the authority is only partly replaced; finish with `ctool setup replace-authority`",
        );
    }
    if keys.is_new() {
        let directory = directory_of(&options.access.site.file).display();
        say(&format!("the site's keys are only on this host; make a backup of {directory}"));
    }

    let postponed = output::postponed(&rollout.reports);
    if !postponed.is_empty() {
        output::print_problems(&postponed);
        return Err("the other services are running; fix the cause, and run `ctool setup apply` again".into());
    }
    let configured_hosts = rollout.reports.iter().filter(|(host, _)| !former.contains(host)).count();
    say(&format!("done: the services of {} are running", count(configured_hosts as u64, "host")));
    Ok(())
}
