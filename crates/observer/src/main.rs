//! Entry point of `coordinatool-observer`. The library documentation describes the design.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use coordinatool_observer::hsm_stream::HsmStreams;
use coordinatool_observer::options::{Command, Options};
use coordinatool_observer::reader::{self, Readings};
use coordinatool_observer::{plugins, server};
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
        None => run(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("coordinatool-observer: {error}");
            ExitCode::FAILURE
        }
    }
}

fn runtime() -> Result<Runtime, String> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())
}

fn try_plugin(name: &str, options: &Options) -> Result<(), String> {
    let path = if name.contains('/') { name.into() } else { options.plugins.join(name) };
    let reading = runtime()?.block_on(plugins::query(&path, Duration::from_secs(options.deadline)));
    reading.map_err(|why| format!("plugin {name} failed: {why}"))?.print()
}

/// Serves HTTP requests until SIGTERM.
fn run(options: &Options) -> Result<(), String> {
    let logs = tracing_subscriber::fmt().with_writer(std::io::stderr).with_target(false).without_time();
    logs.with_ansi(std::io::stderr().is_terminal()).init();
    let open = |certificate| Endpoint::open(Role::Agent, Paths::beside(certificate), Trust::default());
    let tls = options.certificate.as_deref().map(open).transpose().map_err(|error| error.to_string())?;
    runtime()?.block_on(async {
        let mut stop = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
        let readings = Readings::default();
        let hsm = HsmStreams::new(options);
        let logs = server::LogService::start(options);
        let mut first = None;
        for address in &options.listen {
            let failed = |error| format!("cannot listen on {address}: {error}; check --listen");
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            match tls {
                Some(_) => tracing::info!("listening on https://{address}/metrics"),
                None => tracing::info!(
                    "listening on http://{address}/metrics without authentication; restrict access \
                         with --listen or --certificate"
                ),
            }
            first.get_or_insert(address);
            tokio::spawn(server::serve(listener, tls.clone(), readings.clone(), hsm.clone(), logs.clone()));
        }
        readings.start_polling(options);
        if let (Some(path), Some(address)) = (&options.address_file, first) {
            std::fs::write(path, address.to_string())
                .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        }
        // Ignore errors: the process may run without systemd.
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        stop.recv().await;
        Ok(())
    })
}
