//! Entry point of `coordinatool-observer`. The library documentation describes the design.

use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use coordinatool_base::error::{Context, Result};
use coordinatool_observer::hsm_stream::HsmStreams;
use coordinatool_observer::options::{Command, Options};
use coordinatool_observer::reader::{self, ERROR_PREFIX, Readings};
use coordinatool_observer::{plugins, probe, server};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

fn main() -> ExitCode {
    let options = Options::parse();
    let result = match &options.command {
        Some(Command::Read { source, baseline }) => {
            reader::print(*source, *baseline, &options.root, options.run_dir.as_deref())
        }
        Some(Command::Hsm { fsname, list }) => {
            reader::print_hsm(fsname, *list, &options.root, options.run_dir.as_deref())
        }
        Some(Command::Plugin { name }) => try_plugin(name, &options),
        Some(Command::RunProbes) => probe::run(&options),
        None => run(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{ERROR_PREFIX}{error}");
            ExitCode::FAILURE
        }
    }
}

fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn try_plugin(name: &str, options: &Options) -> Result {
    let path = if name.contains('/') { name.into() } else { options.plugins.join(name) };
    let reading = runtime()?.block_on(plugins::query(&path, Duration::from_secs(options.deadline)));
    Ok(reading.with_context(|| format!("plugin {name} failed"))?.print()?)
}

/// Serves HTTP requests until SIGTERM.
fn run(options: &Options) -> Result {
    let logs = tracing_subscriber::fmt().with_writer(io::stderr).with_target(false).without_time();
    logs.with_ansi(io::stderr().is_terminal()).init();

    let tls = match &options.certificate {
        Some(certificate) => Some(Endpoint::open(Role::Agent, Paths::beside(certificate), Trust::default())?),
        None => None,
    };
    runtime()?.block_on(serve(options, tls))
}

/// Listens on all `--listen` addresses, starts polling the sources, and returns at SIGTERM. Fails if any
/// address cannot be bound. Only the first bound address is written to the address file.
async fn serve(options: &Options, tls: Option<Endpoint>) -> Result {
    let mut stop = signal(SignalKind::terminate())?;
    let readings = Readings::default();
    let hsm = HsmStreams::new(options);
    let logs = server::LogService::start(options, &readings);

    let mut addresses = Vec::new();
    for wanted in &options.listen {
        let (listener, address) = bind(*wanted)
            .await
            .map_err(|error| format!("cannot listen on {wanted}: {error}; check --listen"))?;
        match tls {
            Some(_) => tracing::info!("listening on https://{address}/metrics"),
            None => tracing::info!(
                "listening on http://{address}/metrics without authentication; restrict access with \
                 --listen or --certificate"
            ),
        }
        addresses.push(address);
        tokio::spawn(server::serve(listener, tls.clone(), readings.clone(), hsm.clone(), logs.clone()));
    }
    readings.start_polling(options);

    if let (Some(path), Some(address)) = (&options.address_file, addresses.first()) {
        std::fs::write(path, address.to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    // Ignore errors: the process may run without systemd.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);

    stop.recv().await;
    Ok(())
}

/// Also returns the bound address, which has the actual port if `address` has the port 0.
async fn bind(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(address).await?;
    let bound = listener.local_addr()?;
    Ok((listener, bound))
}
