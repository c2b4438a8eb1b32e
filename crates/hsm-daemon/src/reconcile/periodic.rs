//! Runs `reconcile_command` at startup and then periodically.

use std::rc::Rc;
use std::time::Duration;

use coordinatool_hsm_core::{Event, OperatorReply};
use coordinatool_hsm_protocol::reconcile::Reconcile;
use coordinatool_lustre::tunables::Tunables;

use super::command::CommandError;
use super::{Intake, Settings};
use crate::reconcile::command;
use crate::shell::Shell;

/// Interval between reads of the tunables of MDTs on this host.
const SYSFS_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The task that runs periodic reconciliation.
#[derive(Debug)]
pub struct Periodic {
    shell: Rc<Shell>,
    intake: Intake,
    failing: bool,
}

impl Periodic {
    pub fn new(shell: Rc<Shell>, intake: Intake) -> Self {
        Self { shell, intake, failing: false }
    }

    /// Runs until the task is dropped. `first` is the delay before the first run, which gives movers time to
    /// reconnect and claim their running requests.
    pub async fn run(mut self, first: Duration) {
        let mut settings = self.intake.settings.clone();
        self.read_local_tunables().await;
        let mut next = Some(tokio::time::Instant::now() + first);
        let mut sysfs = tokio::time::interval(SYSFS_POLL_INTERVAL);
        loop {
            let due = async {
                match next {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = due => {
                    let now = settings.borrow_and_update().clone();
                    if !now.command.is_empty() {
                        self.reconcile(&now).await;
                    }
                    next = (!now.interval.is_zero()).then(|| tokio::time::Instant::now() + now.interval);
                }
                changed = settings.changed() => {
                    if changed.is_err() {
                        // The daemon is stopping.
                        return;
                    }
                    next = Some(tokio::time::Instant::now());
                }
                _ = sysfs.tick() => self.read_local_tunables().await,
            }
        }
    }

    /// Runs the command once, and logs a failure.
    async fn reconcile(&mut self, settings: &Settings) {
        match self.run_command(settings).await {
            Ok(OperatorReply::Refused(reason)) => self.failed(&reason),
            Ok(_) => self.failing = false,
            Err(error) => self.failed(&error.to_string()),
        }
    }

    async fn run_command(&mut self, settings: &Settings) -> Result<OperatorReply, CommandError> {
        let (listing, mut feed) = self.intake.begin("reconcile_command");
        let (ask, reply) = self.shell.reconcile(listing);
        let shell = &self.shell;
        let step = async |step| {
            shell.reconcile_step(ask, step);
            // Let other tasks run between steps.
            tokio::task::yield_now().await;
        };
        let ran = command::run(&settings.command, settings.timeout, async |bytes: &[u8]| {
            for part in feed.push(bytes) {
                step(part).await;
            }
        })
        .await;
        if let Err(error) = ran {
            step(Reconcile::Abort(error.to_string())).await;
            return Err(error);
        }
        let (steps, summary) = feed.finish();
        for last in steps {
            step(last).await;
        }
        self.learn(&summary.tunables);
        let gone = || OperatorReply::Refused("the daemon is stopping".to_owned());
        Ok(reply.await.unwrap_or_else(|_| gone()))
    }

    /// Logs a failure, but only the first of a series.
    fn failed(&mut self, why: &str) {
        if !std::mem::replace(&mut self.failing, true) {
            tracing::warn!("cannot reconcile with the MDTs' request listing: {why}");
        }
    }

    async fn read_local_tunables(&mut self) {
        let fsname = self.intake.fsname().to_owned();
        // Reading sysfs takes kernel locks and may block.
        let read = tokio::task::spawn_blocking(move || Tunables::read_here(&fsname));
        match read.await {
            Ok(Ok(found)) => self.learn(&found),
            Ok(Err(error)) => tracing::debug!("cannot read the tunables of local MDTs: {error}"),
            Err(_) => {}
        }
    }

    fn learn(&self, found: &Tunables) {
        if let Some(timeout) = self.intake.learn(found) {
            self.shell.handle(Event::RequestTimeout(timeout));
        }
    }
}
