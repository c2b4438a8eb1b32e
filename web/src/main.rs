//! `coordinatool-web`: see the library.

use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use coordinatool_web::accounts::Accounts;
use coordinatool_web::ask::{self, Shared};
use coordinatool_web::history::History;
use coordinatool_web::options::{Command, Options, Show, UserCommand};
use coordinatool_web::server::{Context, router};
use coordinatool_web::site::Site;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

/// Browsers at once. Others wait.
const MAX_CLIENTS: usize = 512;
/// Time for the head of a request, and between requests.
const HEAD: Duration = Duration::from_secs(30);
/// Time to agree on keys.
const HANDSHAKE: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let options = Options::parse();
    let accounts = Accounts::of(&options.state_dir);
    let result = match options.command {
        Some(Command::User(command)) => user(&accounts, command),
        None => run(&options.show, &options.state_dir, accounts),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("coordinatool-web: {error}");
            ExitCode::FAILURE
        }
    }
}

fn user(accounts: &Accounts, command: UserCommand) -> Result<(), String> {
    match command {
        UserCommand::Add { name } => accounts.add(&name, &password()?),
        UserCommand::Remove { name } => accounts.remove(&name),
        UserCommand::List => {
            for name in accounts.names().map_err(|error| error.to_string())? {
                println!("{name}");
            }
            Ok(())
        }
    }
}

/// Reads a password, unseen on a terminal.
fn password() -> Result<String, String> {
    let input = std::io::stdin();
    let terminal =
        input.is_terminal().then(|| tcgetattr(&input)).transpose().map_err(|error| error.to_string())?;
    if let Some(settings) = &terminal {
        let mut unseen = settings.clone();
        unseen.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Now, &unseen).map_err(|error| error.to_string())?;
        let _ = write!(std::io::stderr(), "Password: ");
    }
    let mut line = String::new();
    let read = input.lock().read_line(&mut line);
    if let Some(settings) = &terminal {
        let _ = tcsetattr(&input, OptionalActions::Now, settings);
        eprintln!();
    }
    read.map_err(|error| error.to_string())?;
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}

/// Shows the site until told to stop.
fn run(show: &Show, directory: &Path, accounts: Accounts) -> Result<(), String> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_target(false).without_time().init();
    let servers = show.servers()?;
    let tls = match (&show.certificate, &show.key) {
        (Some(certificate), Some(key)) => Some(tls(certificate, key)?),
        _ if show.listen.ip().is_loopback() => None,
        _ => {
            return Err(format!(
                "passwords do not go to {} without HTTPS: --certificate and --key",
                show.listen
            ));
        }
    };
    if accounts.names().map_err(|error| error.to_string())?.is_empty() {
        tracing::warn!("nobody can log in yet: coordinatool-web user add NAME");
    }
    let failed = |error| format!("{}: {error}", directory.display());
    let history = History::open(&directory.join("history")).map_err(failed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(16).build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        let mut stop = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
        let site: Shared = Arc::new(Site::of(servers.iter().map(|(name, _)| name.clone())).into());
        for (name, address) in servers {
            tokio::spawn(ask::keep(name, address, Arc::clone(&site), history.clone()));
        }
        let failed = |error| format!("cannot listen on {}: {error} (--listen)", show.listen);
        let listener = TcpListener::bind(show.listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        tracing::info!("{scheme}://{address}/");
        let context = Context::new(site, history, accounts, tls.is_some());
        tokio::spawn(serve(listener, router(context), tls));
        if let Some(path) = &show.address_file {
            std::fs::write(path, address.to_string())
                .map_err(|error| format!("{}: {error}", path.display()))?;
        }
        // Without a service manager nobody wants to know.
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        stop.recv().await;
        Ok(())
    })
}

fn tls(certificate: &Path, key: &Path) -> Result<TlsAcceptor, String> {
    let failed = |path: &Path, error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let chain = CertificateDer::pem_file_iter(certificate).map_err(|error| failed(certificate, &error))?;
    let chain = chain.collect::<Result<Vec<_>, _>>().map_err(|error| failed(certificate, &error))?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| failed(key, &error))?;
    let config = ServerConfig::builder_with_provider(coordinatool::security::provider())
        .with_safe_default_protocol_versions();
    let config =
        config.map_err(|error| error.to_string())?.with_no_client_auth().with_single_cert(chain, secret);
    Ok(TlsAcceptor::from(Arc::new(config.map_err(|error| failed(certificate, &error))?)))
}

/// Answers browsers for as long as the process runs.
async fn serve(listener: TcpListener, router: axum::Router, tls: Option<TlsAcceptor>) {
    let room = Arc::new(Semaphore::new(MAX_CLIENTS));
    loop {
        let Ok(slot) = Arc::clone(&room).acquire_owned().await else { return };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!("cannot accept a browser: {error}");
                // Out of descriptors, for instance: it will not be better at once.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (router, tls) = (router.clone(), tls.clone());
        tokio::spawn(async move {
            match tls {
                None => answer(stream, router).await,
                Some(tls) => match tokio::time::timeout(HANDSHAKE, tls.accept(stream)).await {
                    Ok(Ok(stream)) => answer(stream, router).await,
                    Ok(Err(error)) => tracing::debug!("a browser: {error}"),
                    Err(_) => {}
                },
            }
            drop(slot);
        });
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, router: axum::Router) {
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router)).await
    {
        tracing::debug!("a browser: {error}");
    }
}
