//! The life cycle with `failover on`: the daemon alternates between being a standby and serving a term.

use std::time::Duration;

use coordinatool_hsm_core::Event;
use coordinatool_hsm_core::failover::Active;
use coordinatool_hsm_core::failover::{self, Config, Finish, Predecessor};
use coordinatool_hsm_protocol::failover::Leadership;
use coordinatool_hsm_store::Tenure;
use coordinatool_hsm_store::redis::LeaseClient;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::witness::Witness;
use coordinatool_system::logging::NOTICE;
use coordinatool_system::supervisor;
use tokio::sync::mpsc::{self, Receiver, UnboundedReceiver};
use tokio::task::LocalSet;

use super::stop::AtStop;
use super::term::{LustreLink, Resources, Term};
use super::{Daemon, DaemonError, sole_daemon};
use crate::api::sockets::Api;
use crate::failover::elector::{Decision, Elector, Receivers};
use crate::failover::evict::evict_if_silent;
use crate::failover::identity::{Bound, identify};
use crate::failover::{Handle, SwitchoverRequest, forward};
use crate::reconcile::Reconciler;
use crate::stores;

/// How often a term checks whether the store or a mover has ended its tenure.
const TENURE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How often a new term checks whether the changes of its recovery are stored.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The daemon's side of a running election.
struct Participant<'a> {
    elector: &'a Elector,
    decisions: UnboundedReceiver<Decision>,
    switchovers: Receiver<SwitchoverRequest>,
}

/// Why a term stops serving.
enum Stop {
    /// The process must exit.
    Exit,
    /// This standby should take over.
    HandOver(String),
    /// The tenure has ended.
    Interrupted,
}

/// What the daemon does after a term.
#[derive(PartialEq, Eq)]
enum Next {
    Standby,
    Exit,
}

impl Daemon<'_> {
    /// Connects to redis, and learns which group of peers this daemon belongs to.
    pub(super) fn join_peers(&self) -> Result<LeaseClient, DaemonError> {
        let endpoint = stores::redis_endpoint(&self.settings)?;
        let server = endpoint.to_string();
        let namespace = &self.settings.redis_server.namespace;
        let random = coordinatool_system::random()? as u32;
        // A silent connection must leave time for a second attempt before the lease expires.
        let timeout = self.settings.failover.timeout / 3;
        LeaseClient::join(endpoint, namespace, &self.fsname, random, timeout)
            .map_err(|source| DaemonError::Lease { server, source })
    }

    /// Takes part in the election until the daemon is stopped.
    ///
    /// Starts the API, and reports readiness to the service manager while the daemon is still a standby.
    /// Leaves the election before it returns, also after an error in a term.
    pub(super) async fn serve_with_failover(
        &mut self,
        lease: LeaseClient,
        resources: &mut Resources,
        api: &mut Api,
        link: LustreLink,
    ) -> Result<(), DaemonError> {
        let (config, witness) = self.election_config(&lease, resources, api)?;
        let summary = format!(
            "coordinatool {} joins the failover group of {} as {}",
            config.identity.version, self.fsname, config.name
        );
        let redis = stores::describe_redis(&self.settings);
        let (elector, Receivers { results, decisions }) =
            Elector::start(config, resources.clock, lease, redis.clone(), witness)?;

        let (requests, switchovers) = mpsc::channel(1);
        let handle = Handle { view: elector.view(), switchovers: requests };
        let store = format!("{redis} (keys `{}_...`)", self.settings.redis_server.namespace);
        self.serve_api(api, resources, store, Some(handle))?;
        tracing::info!(target: NOTICE, "{summary}");
        supervisor::ready(&format!("standby for {}", self.fsname));

        // The election keeps running while the daemon leaves, because leaving needs exchanges with redis.
        let mut participant = Participant { elector: &elector, decisions, switchovers };
        let alternate = async {
            let result = self.alternate(&mut participant, resources, link).await;
            supervisor::stopping();
            elector.leave().await;
            result
        };
        tokio::select! {
            result = alternate => result,
            never = elector.run(results) => match never {},
        }
    }

    /// Returns this daemon's part in the election, and the witness in Lustre if the mount supports one.
    ///
    /// The witness lets daemons notice each other through file locks in Lustre, independently of redis.
    fn election_config(
        &self,
        lease: &LeaseClient,
        resources: &Resources,
        api: &Api,
    ) -> Result<(Config, Option<Witness>), DaemonError> {
        let (plain, tls) = resources.listeners.tcp();
        let bound = Bound {
            plain: plain.and_then(|listener| listener.local_addr().ok()),
            tls: tls.and_then(|listener| listener.local_addr().ok()),
            api: api.remote_address(),
        };
        let (name, mut identity) = identify(&self.settings.host, bound);
        identity.lustre_client = resources.reconciler.client_uuid();

        let witness = resources.mount.clone().and_then(|mount| Witness::new(mount, lease.group()));
        if witness.is_none() && resources.mount.is_some() {
            tracing::warn!(
                "failover: Lustre is not mounted with the option `flock`, so two daemons that reach \
                 different redis masters would not notice each other"
            );
        }

        let config = Config {
            name,
            run: coordinatool_system::random()?,
            identity,
            timeout: self.settings.failover.timeout,
            mover_lease: self.settings.hsm.lease,
            has_witness: witness.is_some(),
        };
        Ok((config, witness))
    }

    async fn alternate(
        &mut self,
        participant: &mut Participant<'_>,
        resources: &mut Resources,
        first_link: LustreLink,
    ) -> Result<(), DaemonError> {
        let mut link = first_link;
        while let Some((term, tenure)) = self.stand_by(participant, resources, &mut link).await? {
            let link = std::mem::replace(&mut link, LustreLink::new());
            // Dropping the set ends all tasks of the term, which closes its connections and stops its
            // threads.
            let tasks = LocalSet::new();
            let next = tasks.run_until(self.lead(participant, resources, link, &term, &tenure)).await;
            tenure.end();
            if next? == Next::Exit {
                break;
            }
        }
        Ok(())
    }

    /// Waits until this daemon is elected. Returns `None` if it is stopped first.
    ///
    /// Meanwhile it redirects or forwards peers to the active daemon. Whenever another daemon starts serving,
    /// it deletes this host's spill and ends the copytool registrations of the previous run, including the
    /// one in `link`.
    async fn stand_by(
        &mut self,
        participant: &mut Participant<'_>,
        resources: &mut Resources,
        link: &mut LustreLink,
    ) -> Result<Option<(failover::Term, Tenure)>, DaemonError> {
        let Resources { listeners, signals, sole, calls, mount, reconciler, .. } = resources;
        let (plain, tls) = listeners.tcp();
        let forwarding = forward::serve(plain, tls, participant.elector.view());
        let mut forwarding = std::pin::pin!(forwarding);
        let mut view = participant.elector.view();
        let mut announced_epoch = None;
        supervisor::status(&format!("standby for {}; no daemon is active", self.fsname));

        loop {
            let other_active = view.borrow_and_update().other_active.clone();
            if let Some(active) = other_active
                && active.serving
                && announced_epoch != Some(active.epoch)
            {
                let is_first = announced_epoch.replace(active.epoch).is_none();
                self.announce_standby(&active);
                self.give_up_leftovers(link);

                // An active daemon on the same mount shares this daemon's registration.
                if is_first
                    && active.identity.lustre_client != reconciler.client_uuid()
                    && let Some(mount) = mount
                {
                    end_stale_registration(mount);
                }
            }

            tokio::select! {
                Some(decision) = participant.decisions.recv() => {
                    // Other decisions belong to the term that has just ended.
                    if let Decision::Lead(term, tenure) = decision {
                        return Ok(Some((term, tenure)));
                    }
                }
                Ok(()) = view.changed() => {}
                // A standby can neither hand over nor run the API's calls. Dropping them tells the callers.
                Some(request) = participant.switchovers.recv() => drop(request),
                () = calls.reject() => {}
                Err(error) = &mut forwarding => return Err(error.into()),
                () = self.until_stopped(None, Some(participant.elector), signals) => return Ok(None),
                other = sole_daemon::replaced(sole.as_mut()) => return Err(self.replaced_by(other)),
            }
        }
    }

    fn announce_standby(&self, active: &Active) {
        let text =
            format!("standby for {}; {} is active with epoch {}", self.fsname, active.name, active.epoch);
        tracing::info!(target: NOTICE, "{text}");
        supervisor::status(&text);
    }

    /// Discards the state of earlier runs and terms, which is outdated now that another daemon is serving.
    fn give_up_leftovers(&mut self, link: &mut LustreLink) {
        if link.adopted.is_some() {
            tracing::warn!(
                "ending the copytool registration of the previous run, because another daemon is active"
            );
            *link = LustreLink::new();
        }
        super::end_registrations(std::mem::take(&mut self.old_roots));
        stores::discard_spill(&self.settings, &self.fsname);
    }

    /// Serves one term, and reports its end to the election.
    ///
    /// A term that fails to start or to stop cleanly is not an error: the daemon becomes a standby again, or
    /// exits if it has got a stop signal. The errors are a second stop signal and a takeover by a daemon that
    /// the election does not cover; neither is reported to the election. `tenure` is the term's permission to
    /// act, which ends with the lease.
    async fn lead(
        &mut self,
        participant: &mut Participant<'_>,
        resources: &mut Resources,
        link: LustreLink,
        elected: &failover::Term,
        tenure: &Tenure,
    ) -> Result<Next, DaemonError> {
        let elector = participant.elector;
        begin_term(elected, &resources.reconciler);
        self.evict_silent(&elected.predecessors, resources.reconciler.client_uuid());
        supervisor::status(&format!("becoming active for {}", self.fsname));

        let mut term = match self.start_elected(resources, link, elected, tenure).await {
            Ok(term) => term,
            Err(error @ DaemonError::KilledTwice) => return Err(error),
            Err(error) => {
                tracing::error!("cannot become active: {error}");
                report_end(elector, tenure, failed_start(tenure, &error));
                return Ok(if resources.signals.stop.was_received() { Next::Exit } else { Next::Standby });
            }
        };

        // `suspect`: the store may have lost assignments, so movers may run requests that look unassigned.
        elector.handle(failover::Event::Serving { suspect: term.suspect });
        supervisor::status(&format!(
            "serving {} as the active daemon, with epoch {}",
            self.fsname, elected.epoch
        ));

        let Resources { signals, sole, .. } = resources;
        let stop = tokio::select! {
            // A stop signal may have arrived during the recovery.
            () = std::future::ready(()), if signals.stop.was_received() => Stop::Exit,
            () = self.until_stopped(Some(&term.shell), Some(elector), signals) => Stop::Exit,
            stop = follow_election(participant, &term, tenure) => stop,
            other = sole_daemon::replaced(sole.as_mut()) => return Err(self.replaced_by(other)),
        };
        let (next, successor) = match stop {
            Stop::Exit => (Next::Exit, None),
            Stop::HandOver(standby) => (Next::Standby, Some(standby)),
            Stop::Interrupted => (Next::Standby, None),
        };

        let stopped = term.stop(AtStop::Unregister, signals).await;
        // The tenure may also have ended during a clean stop, and then redis lacks some changes.
        let finish = match stopped {
            Err(error @ DaemonError::KilledTwice) => return Err(error),
            Ok(()) if tenure.is_valid() => Finish::Clean { successor },
            Ok(()) => Finish::Interrupted,
            Err(error) => {
                tracing::error!("{error}");
                Finish::Interrupted
            }
        };
        report_end(elector, tenure, finish);
        Ok(if signals.stop.was_received() { Next::Exit } else { next })
    }

    /// Starts `failover_evict_command` for the predecessors on other mounts whose host is silent.
    fn evict_silent(&self, predecessors: &[Predecessor], own_client: Option<String>) {
        let template = &self.settings.failover.evict_command;
        if template.is_empty() {
            return;
        }
        for predecessor in predecessors.iter().filter(|other| other.lustre_client != own_client) {
            tokio::task::spawn_local(evict_if_silent(template.clone(), predecessor.clone()));
        }
    }

    async fn start_elected(
        &mut self,
        resources: &mut Resources,
        link: LustreLink,
        elected: &failover::Term,
        tenure: &Tenure,
    ) -> Result<Term, DaemonError> {
        let store = stores::open_for_term(&self.settings, &self.fsname, tenure.clone())?;
        let mut outputs = self.open_outputs(Some(store), resources.clock)?;
        let leadership = Leadership { epoch: elected.epoch, timeout: self.settings.failover.timeout };
        outputs.core.lead(leadership, elected.intact);

        let listeners = resources.listeners.for_term(&self.settings, &self.fsname)?;
        let term = self.start_term(resources, listeners, outputs, link, Some(tenure.clone())).await?;

        // The next term trusts a serving one to have stored its hold of the recovered requests.
        let recovery = term.shell.last_commit();
        while !term.shell.is_stored(recovery) && tenure.is_valid() {
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        }
        self.announce_serving(resources, &term.store);
        Ok(term)
    }
}

/// Ends a registration that a killed daemon has left on this mount. Up to Lustre 2.17.0, an MDT keeps such a
/// registration and loses the requests that it sends there.
fn end_stale_registration(mount: &CurrentMount) {
    let mount = mount.clone();
    // This blocks while an MDT is unavailable.
    tokio::task::spawn_blocking(move || {
        if let Err(error) = mount.get().unregister() {
            tracing::debug!("cannot end an earlier copytool registration: {error}");
        }
        // A term may have registered in the meantime.
        mount.doubt();
    });
}

/// Logs the start of a term, and has the requests of its predecessors adopted.
fn begin_term(term: &failover::Term, reconciler: &Reconciler) {
    tracing::info!(target: NOTICE, "becoming the active daemon with epoch {}", term.epoch);
    for Predecessor { name, lustre_client, .. } in &term.predecessors {
        tracing::warn!("taking over from {name}, which has not handed over");
        reconciler.predecessors().add(lustre_client.as_deref().unwrap_or_default(), name);
    }
}

/// Tells the election why a term could not start. An error after the end of the tenure is only its
/// consequence.
fn failed_start(tenure: &Tenure, error: &DaemonError) -> Finish {
    match tenure.store_failure() {
        Some(cause) => Finish::NotStored(cause.to_owned()),
        None if tenure.is_valid() => Finish::Failed(error.to_string()),
        None => Finish::Interrupted,
    }
}

fn report_end(elector: &Elector, tenure: &Tenure, finish: Finish) {
    // End the tenure first, so that this term cannot act any more once the election lets a successor start.
    tenure.end();
    if let Some(epoch) = tenure.superseded_by() {
        elector.handle(failover::Event::MoverReported(epoch));
    }
    elector.handle(failover::Event::Finished(finish));
}

/// Carries out the decisions of the election and of operators, until the term must stop.
async fn follow_election(participant: &mut Participant<'_>, term: &Term, tenure: &Tenure) -> Stop {
    let mut tenure_checks = tokio::time::interval(TENURE_CHECK_INTERVAL);
    loop {
        let stop = tokio::select! {
            biased;
            Some(decision) = participant.decisions.recv() => apply_decision(decision, term),
            Some(request) = participant.switchovers.recv() => switch_over(request, participant.elector),
            _ = tenure_checks.tick() => check_tenure(tenure, participant),
        };
        if let Some(stop) = stop {
            return stop;
        }
    }
}

fn apply_decision(decision: Decision, term: &Term) -> Option<Stop> {
    match decision {
        Decision::AllowRemoves(allowed) => {
            tracing::info!("remove requests are {}", if allowed { "dispatched" } else { "held" });
            term.shell.handle(Event::AllowRemoves(allowed));
            None
        }
        Decision::Interrupt(cause) => Some(log_interruption(cause)),
        Decision::HandOver(standby) => {
            tracing::warn!("handing over to {standby}, because it reaches Lustre and this daemon does not");
            Some(Stop::HandOver(standby))
        }
        Decision::Lead(..) => unreachable!("the election starts a term only after the previous one"),
    }
}

/// Replies to an operator's switchover. The term continues if no standby can take over.
fn switch_over(SwitchoverRequest { who, to, reply }: SwitchoverRequest, elector: &Elector) -> Option<Stop> {
    let successor = elector.successor(to.as_deref());
    // The operator may have disconnected in the meantime.
    let _ = reply.send(successor.clone());

    let standby = successor.ok()?;
    tracing::info!(target: NOTICE, "handing over to {standby}, as requested by {who}");
    Some(Stop::HandOver(standby))
}

/// Stops the term if the store or a mover has ended its tenure.
fn check_tenure(tenure: &Tenure, participant: &Participant<'_>) -> Option<Stop> {
    if tenure.is_valid() {
        return None;
    }

    // Let the election check the time, because its decision can name a more precise cause.
    participant.elector.handle(failover::Event::Tick);
    if !participant.decisions.is_empty() {
        return None;
    }

    Some(match tenure.superseded_by() {
        Some(epoch) => {
            log_interruption(format_args!("a mover has seen a daemon with the higher epoch {epoch}"))
        }
        None => log_interruption("redis could not be kept up to date"),
    })
}

fn log_interruption(cause: impl std::fmt::Display) -> Stop {
    tracing::error!("this daemon is no longer active: {cause}");
    Stop::Interrupted
}
