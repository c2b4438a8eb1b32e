//! Installs the bundles of all hosts, one step at a time.

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::say;

use super::remote::{Hosts, StepError};
use crate::bundle::Bundle;
use crate::output;
use crate::report::Report;
use crate::site::Site;
use crate::step::{Step, schedule};

/// The bundles of a site, with the changes that they would cause.
pub(crate) struct Rollout {
    pub(super) bundles: Vec<Bundle>,
    /// The hosts that have responded, in the order of the bundles.
    pub reports: Vec<(String, Report)>,
    pub errors: Vec<(String, StepError)>,
}

impl Rollout {
    /// Examines all hosts, and changes nothing.
    pub(crate) async fn examine(hosts: &Hosts<'_>, bundles: Vec<Bundle>) -> Result<Self> {
        let results = hosts.run(Step::Examine, &bundles.iter().collect::<Vec<_>>()).await?;
        let mut rollout = Self { bundles, reports: Vec::new(), errors: Vec::new() };
        for (bundle, result) in rollout.bundles.iter().zip(results) {
            match result {
                Ok(report) => rollout.reports.push((bundle.host.clone(), report)),
                Err(error) => rollout.errors.push((bundle.host.clone(), error)),
            }
        }
        Ok(rollout)
    }

    /// Returns each reason why the rollout cannot begin, with its host.
    pub(crate) fn problems(&self) -> Vec<(String, String)> {
        let mut problems = Vec::new();
        for (host, error) in &self.errors {
            problems.push((host.clone(), error.with_advice()));
        }
        for (host, report) in &self.reports {
            problems.extend(report.obstacles.iter().map(|obstacle| (host.clone(), obstacle.with_advice())));
        }
        problems
    }

    /// Makes the changes, and waits until all services work. Stops at the first failure, so that a bad change
    /// reaches only one instance of a running service.
    pub(crate) async fn run(&mut self, hosts: &Hosts<'_>, site: &Site) -> Result {
        for batch in schedule(&self.reports) {
            output::progress(&batch, &self.reports).iter().for_each(|line| say(line));
            let bundles: Vec<_> =
                self.bundles.iter().filter(|bundle| batch.hosts.contains(&bundle.host)).collect();
            run_step(hosts, batch.step, &bundles).await?;

            // A second firewall may still block a port, and no service has been started yet.
            if batch.step == Step::WriteFiles {
                self.check_opened_ports(hosts, site).await?;
                stop_at(&self.problems())?;
            }
        }

        say("checking the services");
        let bundles: Vec<_> = self.bundles.iter().filter(|bundle| !bundle.is_empty()).collect();
        run_step(hosts, Step::Verify, &bundles).await
    }
}

async fn run_step(hosts: &Hosts<'_>, step: Step, bundles: &[&Bundle]) -> Result {
    let mut errors = Vec::new();
    for (bundle, result) in bundles.iter().zip(hosts.run(step, bundles).await?) {
        errors.extend(result.err().map(|error| (bundle.host.clone(), error.to_string())));
    }
    stop_at(&errors)
}

/// Prints the errors, each with its host, and fails if there is one.
fn stop_at(errors: &[(String, String)]) -> Result {
    if errors.is_empty() {
        return Ok(());
    }

    output::print_problems(errors);
    Err("setup has stopped; fix the cause and repeat the command, which continues from here".into())
}
