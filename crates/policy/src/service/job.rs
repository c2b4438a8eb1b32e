//! Connects the workers of the core to the real ports.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::indexer::{self, Indexer, ScanXattrs};
use coordinatool_policy_core::policy::{Action, Policy, Rule};
use coordinatool_policy_core::ports::{Error, PurgePorts, Quarantine, Result};
use coordinatool_policy_core::purge::batch::total_amount;
use coordinatool_policy_core::purge::{Notify, return_used_files, withdraw_lists_of_other_rules};
use coordinatool_policy_core::reader::Reader;
use coordinatool_policy_core::runner::{self, Runner};
use coordinatool_policy_core::survey::Survey;
use coordinatool_policy_core::{Step, catalog, protections};
use coordinatool_policy_index::PassTicket;
use coordinatool_policy_lustre::check_purge_capabilities;

use super::catalogs::{self, CatalogJob};
use super::engine::Engine;
use super::probe::{self, Probe};
use super::purge::{DeletionLog, Lists, Notifier, UnloadedProtections};
use super::settings::Clients;
use super::term::Term;
use super::worker::{FINISHED, MAX_STEP_TIME};
use crate::setup;

const IDLE_DELAY: Duration = Duration::from_secs(1);
/// The delay between two steps of a rule that waits for movers. The rule submits new requests only this
/// often.
const POLL_DELAY: Duration = Duration::from_millis(100);
const TRIM_INTERVAL: Duration = Duration::from_secs(10);
const PROTECTIONS_INTERVAL: Duration = Duration::from_secs(60);
const PURGE_CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
const RESERVE_INTERVAL: Duration = Duration::from_secs(60);
/// An idle reader waits this many times as long as it took to find its position in the changelog.
const READER_IDLE_FACTOR: u32 = 4;
const MAX_READER_DELAY: Duration = Duration::from_secs(10);
/// If an MDT answers no read for this long, the indexer and the rules continue with the files of the others.
const MDT_PATIENCE: Duration = Duration::from_secs(20);
/// The limit for a step that copies file data with `lfs`.
const MAX_COPY_TIME: Duration = Duration::from_secs(6 * 3600);

/// A worker with all its settings. The worker is replaced when they change.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Job {
    Indexer {
        mdts: Vec<MdtIndex>,
        scan_interval: Option<Duration>,
        scan_xattrs: ScanXattrs,
    },
    /// Reads the changelog of an MDT. If no changelog user is configured for the MDT, this job fails and so
    /// raises an alert.
    Reader {
        mdt: MdtIndex,
        user: Result<String>,
    },
    /// Tests the changelog of an MDT. `user` is a field only so that a change of the changelog user restarts
    /// the job, which tests the new user at once.
    Probe {
        mdt: MdtIndex,
        user: String,
    },
    Runner {
        rule: Box<Rule>,
        policy: Arc<Policy>,
        mdts: Vec<MdtIndex>,
    },
    /// Checks that the paths and pools that the policy protects still exist.
    Protections {
        policy: Arc<Policy>,
    },
    Survey {
        config: Arc<Config>,
        mdts: Vec<MdtIndex>,
    },
    /// Notifies the owners of the files that one purge rule has listed.
    Notifier {
        rule: String,
        notify: Notify,
    },
    /// Cleans up after a crash: a file that was used during its purge is moved from the quarantine back to
    /// its path. Also withdraws the lists of purge rules that were removed from the policy.
    PurgeCleanup {
        policy: Arc<Policy>,
    },
    /// Keeps the inodes and the space with which purge rules work on a full MDT.
    PurgeReserve,
    Catalog(CatalogJob),
    /// Deletes the queued changes that are already in the catalogs of all destinations.
    CatalogQueue {
        destinations: Vec<String>,
    },
}

/// Performs one step, and returns the delay before the next.
type Stepper<'a> = Box<dyn FnMut() -> Result<Duration> + 'a>;

impl Job {
    pub(super) fn all(engine: &Engine, term: &Term) -> Vec<Self> {
        let config = &engine.config();
        let mdts = term.changelogs(config);
        let policy = Arc::new(config.policy.clone());
        let mut jobs = Vec::new();
        for &mdt in &mdts {
            let user = setup::changelog_user(config, mdt).map_err(|error| Error::Lustre(error.to_string()));
            if let Ok(user) = &user {
                jobs.push(Self::Probe { mdt, user: user.clone() });
            }
            jobs.push(Self::Reader { mdt, user });
        }
        for rule in &policy.rules {
            jobs.push(Self::Runner {
                rule: Box::new(rule.clone()),
                policy: Arc::clone(&policy),
                mdts: mdts.clone(),
            });
        }
        for (rule, purge) in policy.purge_rules() {
            jobs.extend(
                purge.notify.clone().map(|notify| Self::Notifier { rule: rule.name.clone(), notify }),
            );
        }
        if policy.purge_rules().next().is_some() {
            jobs.push(Self::PurgeReserve);
        }
        // An engine whose rules are invalid runs without rules. Its purge rules will come back, so their
        // lists must not be cleaned up.
        if engine.rules_error.lock().is_none() {
            jobs.push(Self::PurgeCleanup { policy: Arc::clone(&policy) });
        }

        let destinations = catalogs::destinations(engine, config);
        if let Some(interval) = config.catalog_interval {
            for destination in destinations.iter().cloned() {
                let keep = config.keep_catalogs;
                jobs.push(Self::Catalog(CatalogJob { destination, mdts: mdts.clone(), interval, keep }));
            }
        }
        let writes_catalogs = config.catalog_interval.is_some() && !destinations.is_empty();
        let scan_xattrs = ScanXattrs::of(&policy, config.scan_xattrs || writes_catalogs);
        jobs.push(Self::CatalogQueue { destinations });

        jobs.push(Self::Protections { policy });
        jobs.push(Self::Indexer { mdts: mdts.clone(), scan_interval: config.scan_interval, scan_xattrs });
        jobs.push(Self::Survey { config: Arc::clone(config), mdts });
        jobs
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::Indexer { .. } => "indexer".to_owned(),
            Self::Reader { mdt, .. } => format!("changelog MDT{:04x}", mdt.0),
            Self::Probe { mdt, .. } => format!("probe MDT{:04x}", mdt.0),
            Self::Runner { rule, .. } => format!("rule {}", rule.name),
            Self::Protections { .. } => "protections".to_owned(),
            Self::Survey { .. } => "survey".to_owned(),
            Self::Notifier { rule, .. } => format!("notifications {rule}"),
            Self::PurgeCleanup { .. } => "purge cleanup".to_owned(),
            Self::PurgeReserve => "purge reserve".to_owned(),
            Self::Catalog(job) => format!("catalog {}", job.destination),
            Self::CatalogQueue { .. } => "catalog queue".to_owned(),
        }
    }

    pub(super) fn max_step_time(&self) -> Duration {
        let Self::Runner { rule, .. } = self else { return MAX_STEP_TIME };
        match rule.action {
            Action::Mirror { .. } | Action::Resync { .. } | Action::Migrate { .. } => MAX_COPY_TIME,
            Action::Evacuate { .. } => MAX_COPY_TIME,
            Action::Archive { .. } | Action::Release { .. } | Action::Remove { .. } | Action::Purge(_) => {
                MAX_STEP_TIME
            }
        }
    }

    /// Creates the worker from its stored state, and returns the function that runs its steps.
    pub(super) fn start<'a>(&'a self, engine: &'a Engine, term: &'a Term) -> Result<Stepper<'a>> {
        match self {
            Self::Indexer { mdts, scan_interval, scan_xattrs } => {
                let (file_system, mdts) = (term.identity.clone(), mdts.clone());
                let (scan_interval, scan_xattrs) = (*scan_interval, *scan_xattrs);
                start_indexer(
                    engine,
                    term,
                    indexer::Settings { file_system, mdts, scan_interval, scan_xattrs },
                )
            }
            Self::Reader { mdt, user } => start_reader(engine, term, *mdt, user.clone()?),
            Self::Probe { mdt, .. } => {
                let mut probe = Probe::new(*mdt, &term.index)?;
                Ok(Box::new(move || probe.step(engine, &term.index).map(|()| IDLE_DELAY)))
            }
            Self::Runner { rule, policy, mdts } => start_runner(engine, term, policy, rule, mdts),
            Self::Protections { policy } => Ok(Box::new(move || check_protections(engine, policy))),
            Self::Survey { config, mdts } => {
                let mut survey = Survey::new(mdts.clone());
                Ok(Box::new(move || survey.step(config, &term.index, &engine.clock).map(delay_after)))
            }
            Self::Notifier { rule, notify } => {
                let mut notifier = Notifier::new(engine, term, rule, notify)?;
                Ok(Box::new(move || notifier.step()))
            }
            Self::PurgeCleanup { policy } => {
                Ok(Box::new(move || clean_up_after_purges(engine, term, policy)))
            }
            Self::PurgeReserve => {
                Ok(Box::new(move || engine.lustre.fill_reserve().map(|()| RESERVE_INTERVAL)))
            }
            Self::Catalog(job) => {
                let mut step = job.start(engine, term)?;
                Ok(Box::new(move || step().map(delay_after)))
            }
            Self::CatalogQueue { destinations } => {
                Ok(Box::new(move || match catalog::trim_queue(destinations, &term.index)? {
                    Step::Busy => Ok(Duration::ZERO),
                    Step::Idle => Ok(TRIM_INTERVAL),
                }))
            }
        }
    }
}

fn start_indexer<'a>(engine: &'a Engine, term: &'a Term, settings: indexer::Settings) -> Result<Stepper<'a>> {
    let ports = indexer::Ports { index: &term.index, file_system: &engine.lustre, clock: &engine.clock };
    let mut indexer = Indexer::new(settings, ports)?;

    let lustre = engine.lustre.with_patience(MDT_PATIENCE);
    Ok(Box::new(move || indexer.step(indexer::Ports { file_system: &lustre, ..ports }).map(delay_after)))
}

fn start_reader<'a>(engine: &'a Engine, term: &'a Term, mdt: MdtIndex, user: String) -> Result<Stepper<'a>> {
    let mut changelog = engine.lustre.changelog(mdt);
    let mut reader = Reader::new(mdt, user, &term.index)?;
    probe::prepare_first_read(engine, &term.index, mdt)?;

    Ok(Box::new(move || match reader.step(&mut changelog, &term.index, &engine.clock)? {
        Step::Busy => Ok(Duration::ZERO),
        Step::Idle => Ok(reader_delay(changelog.search_time())),
    }))
}

fn start_runner<'a>(
    engine: &'a Engine,
    term: &'a Term,
    policy: &'a Policy,
    rule: &'a Rule,
    mdts: &[MdtIndex],
) -> Result<Stepper<'a>> {
    // Only this rule fails, so that the engine still drains the changelogs.
    if rule.action.purge().is_some() {
        check_purge_capabilities().map_err(|error| Error::Lustre(error.to_string()))?;
    }

    let mut runner = Runner::new(policy, rule, mdts.to_vec(), runner_ports(engine, term, &engine.clients()))?;
    let reader = engine.lustre.with_patience(MDT_PATIENCE);
    let lustre = reader.with_threads(rule.limits.parallel, rule.limits.parallel_scope);
    let lists = Lists::new(engine);
    let log = DeletionLog(engine);
    let passes = if rule.action.watermark().is_some() { &engine.watermark_passes } else { &engine.passes };
    let mut ticket: Option<PassTicket<'_>> = None;
    let mut unloaded = UnloadedProtections::default();

    Ok(Box::new(move || {
        if rule.action.purge().is_some() {
            runner.set_pending_reload(unloaded.check(&engine.policy_path, policy, rule));
        }
        if runner.is_selecting() && !ticket.get_or_insert_with(|| passes.join()).has_turn() {
            return Ok(POLL_DELAY);
        }

        let _purge_turn = match rule.action.purge().map(|_| engine.purge_turn.try_lock_for(POLL_DELAY)) {
            Some(None) => return Ok(Duration::ZERO),
            turn => turn,
        };

        // A reload can replace the clients between two steps.
        let clients = engine.clients();
        let purge = Some(PurgePorts { files: &lustre, quarantine: &lustre, lists: &lists, log: &log });
        let ports = runner::Ports { purge, file_system: &reader, ..runner_ports(engine, term, &clients) };
        let step = runner.step(policy, rule, ports)?;
        // A rule that is blocked during its pass over the index gives up its turn, so that it does not delay
        // the other rules.
        if step == Step::Idle || !runner.is_selecting() {
            ticket = None;
        }

        match step {
            Step::Idle if runner.is_running() => Ok(POLL_DELAY),
            step => Ok(delay_after(step)),
        }
    }))
}

fn check_protections(engine: &Engine, policy: &Policy) -> Result<Duration> {
    let found = protections::find_empty(policy, &engine.lustre)?;
    *engine.empty_protections.lock() = found;
    Ok(PROTECTIONS_INTERVAL)
}

fn clean_up_after_purges(engine: &Engine, term: &Term, policy: &Policy) -> Result<Duration> {
    // While a purge rule runs a step, its batch is in use and is not left over from a crash. Try again later.
    let Some(_purge_turn) = engine.purge_turn.try_lock_for(POLL_DELAY) else { return Ok(IDLE_DELAY) };
    let lustre = &engine.lustre;
    let lists = Lists::new(engine);
    let batches = lustre.batches()?;
    let log = DeletionLog(engine);
    let rescue = return_used_files(
        &batches,
        PurgePorts { files: lustre, quarantine: lustre, lists: &lists, log: &log },
    );
    withdraw_lists_of_other_rules(policy, &term.index, &lists, &term.claim)?;

    // If a purge rule was removed, any remaining purge rule takes over its files in the quarantine.
    let has_purge_rule = policy.purge_rules().next().is_some();
    *engine.abandoned_files.lock() = if has_purge_rule { 0 } else { total_amount(&batches).files };
    rescue?;
    log.delete_old_days()?;
    Ok(if has_purge_rule || !batches.is_empty() { PURGE_CLEANUP_INTERVAL } else { FINISHED })
}

fn runner_ports<'a>(engine: &'a Engine, term: &'a Term, clients: &'a Clients) -> runner::Ports<'a> {
    runner::Ports {
        index: &term.index,
        file_system: &engine.lustre,
        actions: &term.claim,
        coordinator: &clients.daemon,
        archives: &clients.archives,
        clock: &engine.clock,
        purge: None,
    }
}

/// Each pass starts at the oldest record that any changelog user keeps (LU-15481). If another user is far
/// behind, a pass takes long, and passes without a pause would keep the MDT busy.
fn reader_delay(search_time: Duration) -> Duration {
    (search_time * READER_IDLE_FACTOR).clamp(IDLE_DELAY, MAX_READER_DELAY)
}

fn delay_after(step: Step) -> Duration {
    match step {
        Step::Busy => Duration::ZERO,
        Step::Idle => IDLE_DELAY,
    }
}
