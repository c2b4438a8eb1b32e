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
//! The protocol and the code call an operation together with its unique id an *order*.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

mod exec_in;
mod host;
mod in_use;
mod intents;
mod isolation;
mod listener;
mod main_processes;
pub mod mounts;
mod multi_mount;
pub mod options;
mod orphans;
mod pools;
mod process;
mod root;
mod runner;
mod script;
mod shell;
pub mod task;
mod watchdog;

use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::rc::Rc;

use clap::Parser;
use coordinatool_ha_core::agent::{Agent, Identity};
use coordinatool_ha_model::ids::AgentRun;
use coordinatool_system::service::Failure;
use coordinatool_system::{logging, service, supervisor};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use isolation::Isolation;
use options::Options;
use tokio::sync::mpsc;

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

fn endpoint(options: &Options, host: &str, listening: &[SocketAddr]) -> Result<Option<Endpoint>, String> {
    if options.insecure_loopback {
        let outside = listening.iter().find(|address| !address.ip().is_loopback());
        return match outside {
            Some(address) => Err(format!(
                "cannot use --insecure-loopback with {address}, which is not a loopback address; \
                     add --listen 127.0.0.1"
            )),
            None => Ok(None),
        };
    }
    let standard = Paths::in_directory(&options.tls_dir, host);
    let paths = Paths {
        authority: options.ca.clone().unwrap_or(standard.authority),
        certificate: options.cert.clone().unwrap_or(standard.certificate),
        key: options.key.clone().unwrap_or(standard.key),
    };
    let allowed_names = options.trust_manager.iter().map(|name| name.to_ascii_lowercase()).collect();
    let endpoint = Endpoint::open(Role::Agent, paths, Trust { allowed_names, ..Trust::default() });
    let endpoint = endpoint.map_err(|error| {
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

fn run(options: &Options) -> Result<(), Failure> {
    let host = options
        .host
        .clone()
        .unwrap_or_else(|| default_host_name(&options.tls_dir, coordinatool_system::hostname()));
    let boot = host::boot(&options.boot_id)?;
    options::check(options)?;
    let addresses = options::addresses(options).map_err(transient_failure)?;
    let listeners = listener::listen(&addresses, options.port).map_err(transient_failure)?;
    let listening: Vec<SocketAddr> =
        listeners.iter().map(|one| one.local_addr()).collect::<Result<_, _>>().map_err(transient_failure)?;
    let endpoint = endpoint(options, &host, &listening)?;
    let watchdog = match &options.watchdog {
        Some(device) => Some(watchdog::Watchdog::find(device, &options.watchdog_class, host::is_virtual())?),
        None => None,
    };
    let (intents, records) = intents::Intents::open(&options.state_dir, &boot)
        .map_err(|e| transient_failure(format!("cannot use the state directory (--state-dir): {e}")))?;
    // The state directory distinguishes agents that run on the same machine.
    let state_dir = options.state_dir.canonicalize().map_err(transient_failure)?;
    let key = format!("{host}-{:08x}", crc32fast::hash(state_dir.as_os_str().as_encoded_bytes()));
    let isolation = if options.no_cgroups {
        Isolation::scan(&key)
    } else {
        Isolation::new(
            &key,
            options.cgroup_root.as_deref(),
            main_processes::MainProcesses::at(&options.state_dir),
        )
    };
    let alive = isolation.populated();
    let main_processes = main_processes::MainProcesses::open(&options.state_dir, &alive)
        .map_err(|e| transient_failure(format!("cannot use the state directory (--state-dir): {e}")))?;
    let alive = main_processes.safe_to_report(&records, alive);
    let identity = Identity {
        host: host.as_str().into(),
        boot,
        run: AgentRun(coordinatool_system::random().map_err(transient_failure)?),
        program: env!("CARGO_PKG_VERSION").to_owned(),
        system_uuid: host::system_uuid(),
        isolation: isolation.kind(),
        watchdog_ms: watchdog
            .as_ref()
            .map(|dog| u64::try_from(dog.timeout().as_millis()).unwrap_or(u64::MAX)),
    };
    coordinatool_system::stay_in_memory();
    let absolute = |path| std::path::absolute(path).map_err(transient_failure);
    let runner = runner::Runner {
        ocf_root: options.ocf_root.clone(),
        paths: task::TaskPaths {
            root: root::Root(absolute(&options.root)?),
            state: state_dir.clone(),
            plugins: absolute(&options.plugins)?,
        },
        processes: process::directory(&state_dir, &identity.boot),
        host: identity.host.clone(),
        isolation: isolation.clone(),
        main_processes: main_processes.clone(),
        metadata: script::MetadataCache::default(),
        prepared: Default::default(),
        test_id: options.test_id.clone(),
    };
    let failed = |error: std::io::Error| transient_failure(format!("cannot start the agent: {error}"));
    let runtime = coordinatool_system::runtime().map_err(failed)?;
    let local = tokio::task::LocalSet::new();
    let agent = Agent::new(identity);
    runtime
        .block_on(local.run_until(async {
            let (sender, events) = mpsc::unbounded_channel();
            let (messages, received) = mpsc::channel(256);
            let (orphans, orphan_requests) = mpsc::unbounded_channel();
            tokio::task::spawn_local(orphans::supervise(
                isolation,
                main_processes,
                orphan_requests,
                sender.clone(),
            ));
            let intents = intents.start(sender.clone())?;
            let outputs =
                shell::Outputs { runner: Rc::new(runner), events: sender, orphans, intents, watchdog };
            let mut shell = shell::Shell::new(agent, outputs, records, alive);
            listener::start(listeners, endpoint.as_ref(), &messages)?;
            if let Some(endpoint) = endpoint {
                tokio::task::spawn_local(refresh_certificates(endpoint));
            }
            let stop = service::stop()?;
            announce(options, &host, &listening)?;
            shell.run(received, events, stop).await;
            supervisor::stopping();
            Ok(())
        }))
        .map_err(failed)
}

fn announce(options: &Options, host: &str, listening: &[SocketAddr]) -> std::io::Result<()> {
    let shown: Vec<String> = listening.iter().map(ToString::to_string).collect();
    let shown = shown.join(" ");
    if let Some(path) = &options.address_file {
        // Write and rename, so that a reader never sees a partial file.
        let new = path.with_extension("new");
        std::fs::write(&new, format!("{shown}\n"))?;
        std::fs::rename(&new, path)?;
    }
    tracing::info!(target: logging::NOTICE, "agent for host {host} is listening on {shown}");
    supervisor::ready(&format!("agent for host {host} is listening on {shown}"));
    Ok(())
}

async fn refresh_certificates(endpoint: Endpoint) {
    loop {
        tokio::time::sleep(shell::CERTIFICATE_CHECK_INTERVAL).await;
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
