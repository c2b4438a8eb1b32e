//! The C-compatible client: `coordinatool-client` without a subcommand.
//!
//! It uses the mover protocol, and writes the same bytes to standard output as the C client.

use std::ffi::OsString;
use std::io::{self, BufReader, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use coordinatool_base::config::{Verbosity, parse_switch};
use coordinatool_cli_common::console::print_error;
use coordinatool_hsm_protocol::message::{Ehlo, Features};
use coordinatool_hsm_protocol::wire::client::{ServerMessage, parse_reply, write_lock, write_status};
use coordinatool_tls::mover::{Asking, server_name};

use crate::args::{Command, Mode, Options};
use crate::connection::{Connection, ConnectionError, Target, Way, connect_to_any};
use crate::output::Output;
use crate::queue::{QueueError, Queuer};
use crate::settings::{Settings, Surroundings};
use crate::{args, help, local, mover, settings};

/// Reads the real environment variables and files.
pub(crate) struct System;

impl Surroundings for System {
    fn variable(&self, name: &str) -> Option<OsString> {
        std::env::var_os(name)
    }

    fn file(&self, path: &str) -> io::Result<Vec<u8>> {
        coordinatool_system::files::read_whole(path.as_ref(), settings::MAX_FILE)
    }
}

/// Runs the C-compatible client. `args` excludes the program name.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let options = match args::parse(args) {
        Ok(Command::Run(options)) => options,
        Ok(Command::Help) => return print(&help::text()),
        Ok(Command::Version) => {
            return print(&format!("Coordinatool client version {}\n", coordinatool_base::VERSION));
        }
        Err(error) => return fail(&format!("{error}\nTry `coordinatool-client --help`.")),
    };
    let mut warnings = Vec::new();
    let settings = match Settings::resolve(&options, &System, &mut warnings) {
        Ok(settings) => settings,
        Err(problem) => return fail(&problem.to_string()),
    };
    start_log(settings.verbosity);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let stdout = io::stdout();
    let terminal = stdout.is_terminal();
    let mut output = Output::new(stdout.lock(), terminal);
    let result = run(&options, &settings, &mut output);
    let finished = output.finish();
    match result.and_then(|good| finished.map(|()| good).map_err(|error| error.to_string())) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => fail(&error),
    }
}

fn fail(why: &str) -> ExitCode {
    print_error(why);
    ExitCode::FAILURE
}

/// Prints the help or version text.
fn print(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn start_log(verbosity: Verbosity) {
    use tracing::level_filters::LevelFilter;
    let level = match verbosity {
        Verbosity::Off => LevelFilter::OFF,
        Verbosity::Fatal | Verbosity::Error => LevelFilter::ERROR,
        Verbosity::Warn | Verbosity::Normal => LevelFilter::WARN,
        Verbosity::Info => LevelFilter::INFO,
        Verbosity::Debug => LevelFilter::DEBUG,
    };
    let subscriber = tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_target(false)
        .without_time()
        .with_max_level(level);
    // This fails only if a subscriber is already installed.
    let _ = subscriber.try_init();
}

/// Runs the selected mode. Returns `Ok(false)` for a failure that has already been reported.
fn run(options: &Options, settings: &Settings, output: &mut Output<impl Write>) -> Result<bool, String> {
    let timeout = options.timeout.map(|seconds| Duration::from_secs(seconds.into()));
    let targets = targets(options, settings, timeout)?;
    let ehlo = Ehlo {
        id: options.client_id.clone(),
        fsname: None,
        archive_ids: options.archive_ids.clone(),
        hai_list: None,
        features: Features::default(),
    };
    let advice = |error: &ConnectionError| advice(error, &targets, settings);
    let connect = || connect_to_any(&targets, &ehlo).map_err(|error| error.to_string() + &advice(&error));
    match options.mode {
        Mode::Status | Mode::Lock(_) => {
            let asked = send_status_or_lock(&mut connect()?, options, settings, output);
            asked.map(|()| true).map_err(|error| error.to_string())
        }
        Mode::Recv | Mode::Drain => {
            let done = options.mode == Mode::Drain;
            let mut connection = connect()?;
            let ended = mover::run(&mut connection, settings, done, options.iterations, output);
            ended.map(|()| true).map_err(|error| error.to_string())
        }
        Mode::Queue => {
            queue(&mut Queuer::for_any(&targets, &ehlo, options.fsname.as_deref()), &advice, output)
        }
    }
}

/// Returns troubleshooting advice for an unreachable server, or an empty string if the error needs none.
fn advice(error: &ConnectionError, targets: &[Target], settings: &Settings) -> String {
    if !matches!(error, ConnectionError::GaveUp { .. } | ConnectionError::Unknown { .. }) {
        return String::new();
    }
    let choice = if settings.server_set {
        "To use another server, pass -H HOST and -p PORT, or set `host` and `port` in the \
             configuration file"
    } else {
        "No host or port is configured, so the default was used; pass -H HOST, or set `host HOST` \
             in /etc/coordinatool.conf"
    };
    let check = match (error, targets) {
        (ConnectionError::Unknown { .. }, _) => "",
        (_, [Target { way: Way::Local(_), .. }]) => {
            "Check that the daemon is running: systemctl status 'coordinatool*'. A standby has no local socket. "
        }
        _ => {
            "Check that the daemon is running on that host (systemctl status 'coordinatool*'), \
                 that it listens on this port, and that no firewall blocks the port. "
        }
    };
    format!("\n{check}{choice}.")
}

/// Returns the servers to try, in order: a local socket, or the configured hosts.
fn targets(options: &Options, settings: &Settings, timeout: Option<Duration>) -> Result<Vec<Target>, String> {
    let local = |socket: PathBuf| {
        let host = socket.display().to_string();
        Target { host, port: settings.port.clone(), way: Way::Local(socket), timeout }
    };
    if settings.host.starts_with('/') {
        return Ok(vec![local(settings.host.clone().into())]);
    }
    let mut targets = Vec::new();
    if !settings.server_set
        && let Some(socket) = local::find(&settings.local_socket, &settings.host)?
    {
        targets.push(local(socket));
        // A standby has no local socket, but its port leads to the active daemon.
        let failover = settings::daemon_value(options, &System, "failover");
        if failover.is_none_or(|value| parse_switch(&value) != Ok(true)) {
            return Ok(targets);
        }
    }
    let mut hosts = settings::hosts(&settings.host);
    if hosts.is_empty() {
        hosts.push(&settings.host);
    }
    for host in hosts {
        targets.push(tcp_target(host, settings, timeout)?);
    }
    Ok(targets)
}

/// Chooses the transport to a host: TLS or plain TCP.
fn tcp_target(host: &str, settings: &Settings, timeout: Option<Duration>) -> Result<Target, String> {
    let plain = Target { host: host.to_owned(), port: settings.port.clone(), way: Way::Plain, timeout };
    let Some(credentials) = settings.security.credentials(Asking::Anybody)? else { return Ok(plain) };
    let name = server_name(settings.security.server_name.as_deref().unwrap_or(host)).map_err(|error| {
        format!(
            "invalid host name for TLS: {error}; set tls_server_name to the name in the server's \
                 certificate"
        )
    })?;
    let config = credentials.load().map_err(|error| format!("cannot load the TLS credentials: {error}"))?;
    let way = Way::Tls { config: std::sync::Arc::new(config), name };
    Ok(Target { port: settings.security.port.clone(), way, ..plain })
}

/// Sends a `status` or `lock` request and prints the reply, unless `-i 0` was given. As in the C client, a
/// rejected lock is printed but is not a failure.
fn send_status_or_lock(
    connection: &mut Connection,
    options: &Options,
    settings: &Settings,
    output: &mut Output<impl Write>,
) -> Result<(), Box<dyn std::error::Error>> {
    let mut message = Vec::new();
    let name = if let Mode::Lock(lock) = options.mode {
        write_lock(lock, &mut message);
        "lock"
    } else {
        write_status(settings.verbose.into(), &mut message);
        "status"
    };
    connection.send(&message)?;
    if options.iterations == Some(0) {
        return Ok(());
    }
    let reply = connection.receive(Some(connection.patience()))?;
    match (name, parse_reply(&reply)?) {
        ("status", ServerMessage::Status(_)) => mover::show(name, &reply, output)?,
        ("lock", ServerMessage::Lock(Ok(()))) => output.text("ok\n")?,
        ("lock", ServerMessage::Lock(Err(failure))) => {
            output.text(&format!("error locking: {}\n", failure.error))?
        }
        (_, other) => return Err(format!("unexpected reply to `{name}`: {other:?}").into()),
    }
    Ok(())
}

fn queue(
    queuer: &mut Queuer,
    advice: &dyn Fn(&ConnectionError) -> String,
    output: &mut Output<impl Write>,
) -> Result<bool, String> {
    let mut input = BufReader::with_capacity(64 << 10, io::stdin().lock());
    let result = queuer.run(&mut input);
    let summary = &queuer.summary;
    for note in summary.notes() {
        tracing::warn!("{note}");
    }
    let stopped = match result {
        Ok(()) => None,
        Err(QueueError::Connection(error)) => {
            let mut text = error.to_string();
            if summary.sent > 0 {
                let unanswered = summary.sent - summary.answered;
                text.push_str(&format!(
                    ": {} requests were acknowledged ({} queued, {} already known), {unanswered} \
                         were sent but not acknowledged, and the rest were not sent; run the command \
                         again, known requests are skipped",
                    summary.answered, summary.enqueued, summary.skipped
                ));
            }
            text.push_str(&advice(&error));
            return Err(text);
        }
        Err(error @ QueueError::Answer(_)) => return Err(error.to_string()),
        Err(error @ (QueueError::Input(_) | QueueError::Stopped(_))) => Some(error.to_string()),
    };
    if summary.sent > 0 {
        mover::show("queue", &summary.reply(), output).map_err(|error| error.to_string())?;
        let handled = summary.enqueued + summary.skipped;
        if summary.failure.is_none() && summary.sent != handled {
            let line = format!(
                "didn't process all records (expected {}, got {}+{})\n",
                summary.sent, summary.enqueued, summary.skipped
            );
            output.text(&line).map_err(|error| error.to_string())?;
            return Ok(false);
        }
        // The C client exits with 0 after -EINVAL, which the server returns for items that it cannot parse.
        if let (None, Some(failure)) = (&stopped, &summary.failure) {
            return Err(format!("the server rejected some requests: {failure}"));
        }
    }
    match stopped {
        Some(error) => Err(error),
        None => Ok(summary.bad_lines == 0),
    }
}
