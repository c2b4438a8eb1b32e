//! The HA agent's I/O shell: the connections, processes, cgroups, files and watchdog around the state machine
//! in [`coordinatool_ha_core::agent`].
//!
//! ```text
//! listener ──messages──▶ shell ──events──▶ coordinatool_ha_core::agent::Agent
//!                         ▲ │ ◀──effects───┘
//!                         │ ├─Run────────────────▶ runner ──▶ exec-in ──▶ resource agent (in its own cgroup)
//!                         │ ├─Kill, Watch────────▶ orphans
//!                         │ ├─Store──────────────▶ intents (writer thread)
//!                         │ └─FeedWatchdogUntil──▶ watchdog
//!                         └── results from runner, orphans and intents
//! ```
//!
//! In released messages and records, the field `order` holds the id of an operation.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

mod disk_reserve;
mod exec_in;
mod host;
mod intents;
mod isolation;
mod labels;
mod listener;
mod local_storage;
mod main_processes;
pub mod mounts;
mod multi_mount;
pub mod options;
mod orphans;
mod pools;
mod process;
mod resource_agent;
mod root;
mod runner;
mod shell;
pub mod task;
mod watchdog;
mod write_test;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use clap::Parser;
use coordinatool_base::error::{Context, Result};
use coordinatool_ha_api::ids::{AgentRun, BootId, OperationId};
use coordinatool_ha_core::agent::{Agent, Event, Identity, IntentRecord};
use coordinatool_system::atomic_file::PendingFile;
use coordinatool_system::service::Failure;
use coordinatool_system::{logging, service, supervisor};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use tokio::sync::mpsc;

use crate::intents::Intents;
use crate::isolation::Isolation;
use crate::main_processes::MainProcesses;
use crate::options::Options;
use crate::runner::OperationRunner;
use crate::shell::{Outputs, Shell};
use crate::watchdog::Watchdog;

/// How often the certificates are reloaded and checked for expiry.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const MAX_QUEUED_INPUTS: usize = 256;

/// Runs `coordinatool-agent`: the daemon, or the internal helper that the first argument selects.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    match arguments.nth(1).as_ref().and_then(|first| first.to_str()) {
        Some("exec-in") => exec_in::main(arguments),
        Some(process::SUBCOMMAND) => process::main(arguments),
        Some(task::SUBCOMMAND) => task::main(arguments),
        _ => service::main("coordinatool-agent", Options::try_parse(), |options| options.verbose, run),
    }
}

/// Wraps an error that a later restart may fix, such as an address that is not configured yet or a full disk.
fn transient_failure(error: impl ToString) -> Failure {
    Failure::System(error.to_string())
}

/// Wraps an error that persists until the administrator changes the options or the files that they name.
fn usage_failure(error: impl ToString) -> Failure {
    Failure::User(vec![error.to_string()])
}

/// Loads the certificates. Returns `None` if TLS is disabled. That is allowed only if all addresses in
/// `listening` are loopback addresses.
fn tls_endpoint(options: &Options, host: &str, listening: &[SocketAddr]) -> Result<Option<Endpoint>> {
    // Without TLS, everyone who can connect could run programs as root.
    if options.insecure_loopback {
        if let Some(address) = listening.iter().find(|address| !address.ip().is_loopback()) {
            return Err(format!(
                "cannot use --insecure-loopback with {address}, which is not a loopback address; \
                 add --listen 127.0.0.1"
            )
            .into());
        }
        return Ok(None);
    }

    let defaults = Paths::in_directory(&options.tls_dir, host);
    let paths = Paths {
        authority: options.ca.clone().unwrap_or(defaults.authority),
        certificate: options.cert.clone().unwrap_or(defaults.certificate),
        key: options.key.clone().unwrap_or(defaults.key),
    };
    let allowed_names = options.trust_manager.iter().map(|name| name.to_ascii_lowercase()).collect();
    let trust = Trust { allowed_names, ..Trust::default() };

    let endpoint = Endpoint::open(Role::Agent, paths, trust).map_err(|error| {
        format!(
            "{error}; create a certificate with `ctool cert issue {host}` on the manager's host, \
             or set its directory with --tls-dir DIR"
        )
    })?;
    endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(Some(endpoint))
}

/// Returns the default for `--host`: the system's host name, or its short form if only the short form has a
/// certificate.
fn default_host_name(certificates: &Path, name: String) -> String {
    let has_certificate = |name: &str| certificates.join(format!("{name}.crt")).exists();
    match name.split_once('.') {
        Some((short, _)) if !has_certificate(&name) && has_certificate(short) => short.to_owned(),
        _ => name,
    }
}

/// The bound sockets on which managers connect.
struct Network {
    listeners: Vec<std::net::TcpListener>,
    addresses: Vec<SocketAddr>,
    endpoint: Option<Endpoint>,
}

impl Network {
    fn open(options: &Options, host: &str) -> Result<Self, Failure> {
        options::check(options).map_err(usage_failure)?;
        let requested = options::addresses(options).map_err(transient_failure)?;
        let listeners = listener::listen(&requested, options.port).map_err(transient_failure)?;

        let addresses: io::Result<Vec<_>> = listeners.iter().map(std::net::TcpListener::local_addr).collect();
        let addresses = addresses.map_err(transient_failure)?;
        let endpoint = tls_endpoint(options, host, &addresses).map_err(usage_failure)?;
        Ok(Self { listeners, addresses, endpoint })
    }
}

/// The locked state directory, and what an earlier agent process has left behind.
struct RecoveredState {
    /// The state directory, without symbolic links.
    directory: PathBuf,
    intents: Intents,
    records: Vec<IntentRecord>,
    isolation: Isolation,
    main_processes: MainProcesses,
    /// The operations that still have processes.
    alive: Vec<OperationId>,
}

impl RecoveredState {
    fn open(options: &Options, host: &str, boot: &BootId) -> Result<Self> {
        const UNUSABLE: &str = "cannot use the state directory (--state-dir)";
        let (intents, records) = Intents::open(&options.state_dir, boot).context(UNUSABLE)?;

        // The state directory distinguishes agents that run on the same machine.
        let directory = options.state_dir.canonicalize()?;
        let agent_name = format!("{host}-{:08x}", crc32fast::hash(directory.as_os_str().as_encoded_bytes()));
        let isolation = if options.no_cgroups {
            Isolation::scan(&agent_name)
        } else {
            Isolation::new(&agent_name, options.cgroup_root.as_deref(), MainProcesses::at(&options.state_dir))
        };

        // Search for processes before stale pid files are removed, because the search reads them.
        let alive = isolation.populated();
        let main_processes = MainProcesses::open(&options.state_dir, &alive).context(UNUSABLE)?;
        let alive = main_processes.safe_to_report(&records, alive);
        Ok(Self { directory, intents, records, isolation, main_processes, alive })
    }
}

/// Starts the agent from the state that an earlier agent process has left, and blocks until it has to exit.
fn run(options: &Options) -> Result<(), Failure> {
    let host = match &options.host {
        Some(host) => host.clone(),
        None => default_host_name(&options.tls_dir, coordinatool_system::hostname()),
    };
    let boot = host::boot(&options.boot_id).map_err(usage_failure)?;
    let network = Network::open(options, &host)?;
    let watchdog = match &options.watchdog {
        Some(device) => {
            Some(Watchdog::find(device, &options.watchdog_class, host::is_virtual()).map_err(usage_failure)?)
        }
        None => None,
    };
    let state = RecoveredState::open(options, &host, &boot).map_err(transient_failure)?;

    // Managers receive these facts when they connect.
    let identity = Identity {
        host: host.as_str().into(),
        boot,
        run: AgentRun(coordinatool_system::random().map_err(transient_failure)?),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        system_uuid: host::system_uuid(),
        isolation: state.isolation.kind(),
        watchdog_ms: watchdog.as_ref().map(|watchdog| runner::milliseconds(watchdog.timeout())),
    };

    // Lock the agent's memory. Otherwise paging could delay the heartbeats, and the host would be fenced.
    coordinatool_system::stay_in_memory();
    let runner = operation_runner(options, &identity, &state).map_err(transient_failure)?;

    // The shell spawns tasks, so it must be created inside the runtime.
    let serving = async {
        let (mut shell, events) = start_shell(Agent::new(identity), runner, state, watchdog)?;
        serve(options, &host, network, &mut shell, events).await
    };
    let runtime = coordinatool_system::runtime().map_err(start_failure)?;
    let tasks = tokio::task::LocalSet::new();
    runtime.block_on(tasks.run_until(serving)).map_err(start_failure)
}

fn start_failure(error: io::Error) -> Failure {
    transient_failure(format!("cannot start the agent: {error}"))
}

fn operation_runner(
    options: &Options,
    identity: &Identity,
    state: &RecoveredState,
) -> io::Result<OperationRunner> {
    Ok(OperationRunner {
        ocf_root: options.ocf_root.clone(),
        paths: task::TaskPaths {
            root: root::Root(std::path::absolute(&options.root)?),
            state: state.directory.clone(),
            plugins: std::path::absolute(&options.plugins)?,
        },
        processes: process::prepare_directory(&state.directory, &identity.boot),
        host: identity.host.clone(),
        isolation: state.isolation.clone(),
        main_processes: state.main_processes.clone(),
        write_test: write_test::WriteTest::start(state.directory.join("write-test"))?,
        copy_check: Default::default(),
        metadata: resource_agent::MetadataCache::default(),
        pending: Default::default(),
        test_id: options.test_id.clone(),
    })
}

/// Starts the components that execute effects. Returns the shell, and the queue of their results.
fn start_shell(
    agent: Agent,
    runner: OperationRunner,
    state: RecoveredState,
    watchdog: Option<Watchdog>,
) -> io::Result<(Shell, mpsc::UnboundedReceiver<Event>)> {
    let RecoveredState { intents, records, isolation, main_processes, alive, .. } = state;
    let (events, results) = mpsc::unbounded_channel();
    let (orphans, orphan_requests) = mpsc::unbounded_channel();
    tokio::task::spawn_local(orphans::supervise(isolation, main_processes, orphan_requests, events.clone()));
    let intents = intents.start(events.clone())?;

    let outputs = Outputs { runner: Rc::new(runner), events, orphans, intents, watchdog };
    Ok((Shell::new(agent, outputs, records, alive), results))
}

/// Accepts managers and runs the event loop, until the agent has to exit.
async fn serve(
    options: &Options,
    host: &str,
    Network { listeners, addresses, endpoint }: Network,
    shell: &mut Shell,
    events: mpsc::UnboundedReceiver<Event>,
) -> io::Result<()> {
    let (inputs, received) = mpsc::channel(MAX_QUEUED_INPUTS);
    listener::start(listeners, endpoint.as_ref(), &inputs)?;
    if let Some(endpoint) = endpoint {
        tokio::task::spawn_local(refresh_certificates(endpoint));
    }

    // Handle stop signals before anyone learns that the agent is ready.
    let stop = service::stop()?;
    announce(options, host, &addresses)?;

    shell.run(received, events, stop).await;
    supervisor::stopping();
    Ok(())
}

fn announce(options: &Options, host: &str, listening: &[SocketAddr]) -> io::Result<()> {
    let shown: Vec<String> = listening.iter().map(ToString::to_string).collect();
    let shown = shown.join(" ");
    if let Some(path) = &options.address_file {
        PendingFile::with_content(path, format!("{shown}\n").as_bytes(), 0o666)?.rename()?;
    }
    tracing::info!(target: logging::NOTICE, "agent for host {host} is listening on {shown}");
    supervisor::ready(&format!("agent for host {host} is listening on {shown}"));
    Ok(())
}

async fn refresh_certificates(endpoint: Endpoint) {
    loop {
        tokio::time::sleep(CERTIFICATE_CHECK_INTERVAL).await;
        let refreshed = endpoint.clone();
        let _ = tokio::task::spawn_blocking(move || refreshed.refresh()).await;
        endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    }
}

#[cfg(test)]
mod tests {
    use super::default_host_name;

    #[test]
    fn default_host_name_matches_the_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let name = || default_host_name(directory.path(), "oss1.site.example".to_owned());
        assert_eq!(name(), "oss1.site.example");
        std::fs::write(directory.path().join("oss1.crt"), "").unwrap();
        assert_eq!(name(), "oss1");
        std::fs::write(directory.path().join("oss1.site.example.crt"), "").unwrap();
        assert_eq!(name(), "oss1.site.example");
        assert_eq!(default_host_name(directory.path(), "oss2".to_owned()), "oss2");
    }
}
