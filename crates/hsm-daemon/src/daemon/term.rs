//! Starts serving the queue: recovers the store, accepts movers and registers with Lustre.
//!
//! A daemon without failover serves one term, which lasts as long as the process.
//!
//! The *shell* feeds events to the coordinator's core and carries out its effects. A *tenure* is a term's
//! permission to act, which ends with its lease.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use coordinatool_base::time::Wall;
use coordinatool_hsm_core::{Coordinator, HsmConfig};
use coordinatool_hsm_store::Tenure;
use coordinatool_lustre::kuc::Copytool;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::NOTICE;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use super::inputs::{Closed, Input, deliver_inputs, timers};
use super::recovery::{RecoveredParts, read_store, recover};
use super::signals::Signals;
use super::sole_daemon::SoleDaemon;
use super::{Daemon, DaemonError};
use crate::config::{Lustre, Settings};
use crate::handle::{CoreHandle, QueuedCalls};
use crate::listener::Acceptor;
use crate::names::Names;
use crate::reconcile::Reconciler;
use crate::reconcile::periodic::Periodic;
use crate::record::Record;
use crate::reporting::Reporting;
use crate::restore_ahead::RestoreAhead;
use crate::security::listeners::{Listeners, Open};
use crate::shell::Shell;
use crate::stores::Opened;

/// The parts of the daemon that last longer than a term.
pub(super) struct Resources {
    pub clock: Clock,
    pub signals: Signals,
    pub names: Names,
    pub listeners: Listeners,
    pub mount: Option<CurrentMount>,
    pub guard: Option<SoleDaemon>,
    pub reconciler: Reconciler,
    /// The API's handle to the coordinator of the current term. Its calls arrive in `api_calls`.
    pub core: CoreHandle,
    pub api_calls: QueuedCalls,
}

/// The channel on which a term's threads send their messages. An inherited copytool registration may already
/// be sending requests to this channel.
pub(super) struct InputChannel {
    pub sender: UnboundedSender<Input>,
    receiver: UnboundedReceiver<Input>,
    /// The registration of the previous run.
    pub adopted_copytool: Option<Copytool>,
}

impl InputChannel {
    pub(super) fn new() -> Self {
        let (sender, receiver) = unbounded_channel();
        Self { sender, receiver, adopted_copytool: None }
    }
}

/// A coordinator that has no requests yet, together with the store, the reporting files and the request
/// record for one term.
pub(super) struct Outputs {
    pub core: Coordinator,
    store: Option<Opened>,
    reporting: Option<Reporting>,
    record: Option<Record>,
}

/// A running term: a period in which this daemon serves the queue.
pub(super) struct Term {
    pub shell: Rc<Shell>,
    /// `None` once the term is stopping.
    pub listeners: Option<Open>,
    pub copytool: Option<Copytool>,
    /// Whether [`Term::stop`] has ended the registration and read the pipe to its end.
    pub has_unregistered: bool,
    /// The task that passes the messages of the Lustre, file and store threads to the shell. The task returns
    /// the result of closing the store.
    pub input_task: JoinHandle<Closed>,
    /// Description of the store, or empty if there is none.
    pub store_description: String,
    /// Whether the store may have lost assignments. A mover may then be running a request that was recovered
    /// as unassigned.
    pub may_have_lost_assignments: bool,
}

impl Daemon<'_> {
    pub(super) fn hsm_config(&self) -> HsmConfig {
        let ask_lustre = matches!(self.settings.lustre, Lustre::Mount(_));
        HsmConfig {
            fsname: self.fsname.clone(),
            ask_lustre,
            store_used_archives: ask_lustre,
            ..self.settings.hsm.clone()
        }
    }

    pub(super) fn open_outputs(&self, store: Option<Opened>, clock: Clock) -> Result<Outputs, DaemonError> {
        match &store {
            Some(opened) => tracing::info!("requests are stored in the {}", opened.store.describe()),
            None => {
                tracing::warn!("requests are kept in memory only and will be lost if the daemon restarts")
            }
        }
        Ok(Outputs {
            core: Coordinator::new(self.hsm_config(), seed(&clock), clock.now()),
            store,
            reporting: start_reporting(&self.settings)?,
            record: self.start_record(clock.now().wall)?,
        })
    }

    /// Starts a term: accepts movers, waits until the store is recovered, connects to Lustre, and starts
    /// reconciliation and the API's calls to the core. The term's tasks run in the current `LocalSet`.
    ///
    /// `tenure` limits a failover term, and is `None` without failover. Fails with `TermEnded` if the tenure
    /// has already ended when the recovery finishes. A first stop signal does not interrupt the start, so the
    /// caller must check for one.
    pub(super) async fn start_term(
        &mut self,
        resources: &mut Resources,
        listeners: Listeners,
        outputs: Outputs,
        channel: InputChannel,
        tenure: Option<Tenure>,
    ) -> Result<Term, DaemonError> {
        let InputChannel { sender: inputs, receiver, adopted_copytool } = channel;
        let store_description =
            outputs.store.as_ref().map(|opened| opened.store.describe()).unwrap_or_default();
        let (shell, recovered_parts) = self.start_shell(outputs, resources.clock, &inputs, tenure)?;

        // Accept movers immediately. They get requests once recovery has finished.
        let open = self.open_listeners(listeners, &shell, &resources.names)?;

        let may_have_lost_assignments = match recovered_parts {
            None => false,
            Some(recovered_parts) => recover(&shell, recovered_parts, &mut resources.signals).await?,
        };

        // A term that has lost its lease during the recovery must not register with Lustre.
        if !shell.may_act() {
            return Err(DaemonError::TermEnded);
        }

        // Connect to Lustre after recovery, so that recovered requests are queued before new ones.
        let mount = resources.mount.clone();
        let copytool = self.connect_lustre(mount.clone(), adopted_copytool, &shell, &inputs).await?;
        let restore_ahead = RestoreAhead::start(&self.settings.restore_ahead, mount)?;

        let periodic = Periodic::new(Rc::clone(&shell), resources.reconciler.clone());
        tokio::task::spawn_local(periodic.run(self.settings.hsm.settle));
        let input_task = tokio::task::spawn_local(deliver_inputs(
            Rc::clone(&shell),
            resources.reconciler.clone(),
            restore_ahead,
            receiver,
        ));
        tokio::task::spawn_local(resources.api_calls.clone().run(Rc::clone(&shell)));

        Ok(Term {
            shell,
            listeners: Some(open),
            copytool,
            has_unregistered: false,
            input_task,
            store_description,
            may_have_lost_assignments,
        })
    }

    /// Creates the shell with its timer, and starts reading the store if there is one. The returned
    /// `RecoveredParts` then delivers the stored requests. The caller must pass it to `recover`.
    fn start_shell(
        &self,
        Outputs { mut core, store, reporting, record }: Outputs,
        clock: Clock,
        inputs: &UnboundedSender<Input>,
        tenure: Option<Tenure>,
    ) -> io::Result<(Rc<Shell>, Option<RecoveredParts>)> {
        let (committer, recovered_parts) = match store {
            Some(opened) => {
                // This makes the core expect the stored requests, and defer most messages until those
                // requests have arrived.
                core.read_store_first();
                let (committer, parts) = read_store(opened, inputs.clone())?;
                (Some(committer), Some(parts))
            }
            None => (None, None),
        };

        let client_buffer = self.settings.limits.client_buffer;
        let shell = Shell::new(core, clock, self.fsname.clone(), committer, reporting, client_buffer);
        let shell = Rc::new(shell.with_tenure(tenure));
        if let Some(record) = record {
            shell.record_to(record);
        }

        tokio::task::spawn_local(timers(Rc::clone(&shell)));
        Ok((shell, recovered_parts))
    }

    fn open_listeners(&self, listeners: Listeners, shell: &Rc<Shell>, names: &Names) -> io::Result<Open> {
        // Each connection needs a file descriptor. With a configured limit of 0, only the available
        // descriptors limit the connections.
        let limits = self.settings.limits;
        let free_files = self.peer_descriptors - listeners.handshakes();
        let max_connections =
            if limits.connections == 0 { free_files } else { limits.connections.min(free_files) };

        let credentials = listeners.credentials.clone();
        listeners.open(Acceptor::new(Rc::clone(shell), names.clone(), limits, max_connections, credentials))
    }

    /// Logs the addresses, the store and the access rule of a term that has started.
    pub(super) fn announce_serving(&self, resources: &Resources, store: &str) {
        let mount = match &self.settings.lustre {
            Lustre::Mount(path) => format!("mounted on {}", path.display()),
            Lustre::None => "without Lustre".to_owned(),
        };
        let kept = if store.is_empty() { "memory only".to_owned() } else { format!("the {store}") };
        tracing::info!(
            target: NOTICE,
            "coordinatool {} serves {} ({mount}) on {}; requests are kept in {kept}",
            env!("CARGO_PKG_VERSION"),
            self.fsname,
            resources.listeners.addresses()
        );
        if let Some(rule) = resources.listeners.plain_rule() {
            tracing::info!(target: NOTICE, "{rule}");
        }
        tracing::info!(target: NOTICE, "Starting main loop");
    }

    fn start_record(&self, now: Wall) -> Result<Option<Record>, DaemonError> {
        let Some(settings) = &self.settings.record else { return Ok(None) };
        let failed = |source| DaemonError::Record { dir: settings.directory.clone(), source };
        Record::start(settings.clone(), &self.fsname, now).map(Some).map_err(failed)
    }
}

/// Starts the writer of the reporting files, if `reporting_dir` is set.
fn start_reporting(settings: &Settings) -> Result<Option<Reporting>, DaemonError> {
    let Some(dir) = &settings.reporting_dir else { return Ok(None) };
    let mount = match &settings.lustre {
        Lustre::Mount(path) => path.clone(),
        Lustre::None if dir.starts_with('/') => PathBuf::from("/"),
        Lustre::None => {
            tracing::warn!(
                "reporting_dir {dir} is a relative path, but there is no mount point; reporting \
                     disabled"
            );
            return Ok(None);
        }
    };
    let failed = |source| DaemonError::Reporting { dir: dir.clone(), mount: mount.clone(), source };
    Reporting::start(&mount, dir).map(Some).map_err(failed)
}

/// Returns the random seed with which the core breaks ties.
fn seed(clock: &Clock) -> u64 {
    clock.now().wall.0.unsigned_abs() ^ (u64::from(std::process::id()) << 32)
}
