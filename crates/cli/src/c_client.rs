//! The C-compatible client: `coordinatool-client` without a subcommand.
//!
//! It uses the mover protocol, and writes the same bytes to standard output as the C client.

use std::ffi::OsString;
use std::io::{self, BufReader, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use coordinatool_base::config::{Verbosity, parse_switch};
use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::print_error;
use coordinatool_hsm_protocol::message::{Ehlo, Features};
use coordinatool_hsm_protocol::wire::client::{ServerMessage, parse_reply, write_lock, write_status};
use coordinatool_tls::mover::{PskChoice, server_name};

use crate::connection::{Connection, ConnectionError, ServerTransport, Target, connect_to_any};
use crate::options::args::{self, Command, Mode, Options};
use crate::options::tree::client_help;
use crate::output::Output;
use crate::queue::{QueueError, Queuer, Summary};
use crate::settings::{self, HostEnvironment, Settings};
use crate::{local, mover};

const INPUT_BUFFER_BYTES: usize = 64 << 10;

/// Runs the C-compatible client. `args` excludes the program name.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    match args::parse(args) {
        Ok(Command::Run(options)) => run(&options).unwrap_or_else(|error| fail(&error.to_string())),
        Ok(Command::Help) => print(&client_help()),
        Ok(Command::Version) => {
            print(&format!("Coordinatool client version {}\n", coordinatool_base::VERSION))
        }
        Err(error) => fail(&format!("{error}\nTry `coordinatool-client --help`.")),
    }
}

fn run(options: &Options) -> Result<ExitCode> {
    // The settings include the log level, so their warnings can only be logged afterwards.
    let mut warnings = Vec::new();
    let settings = Settings::resolve(options, &HostEnvironment, &mut warnings)?;
    start_log(settings.verbosity);
    for warning in warnings {
        tracing::warn!("{warning}");
    }

    let stdout = io::stdout();
    let mut output = Output::new(stdout.lock(), stdout.is_terminal());
    let result = run_mode(options, &settings, &mut output);

    // The buffered text is also written after a failure.
    let flushed = output.finish();
    let exit_code = result?;
    flushed?;
    Ok(exit_code)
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

/// Runs the selected mode. [`ExitCode::FAILURE`] stands for a failure that has already been reported.
fn run_mode(options: &Options, settings: &Settings, output: &mut Output<impl Write>) -> Result<ExitCode> {
    let targets = servers_to_try(options, settings)?;

    // `ehlo` is the first message of a connection. A mover lists its running requests in it, but this client
    // has none.
    let ehlo = Ehlo {
        id: options.client_id.clone(),
        fsname: None,
        archive_ids: options.archive_ids.clone(),
        hai_list: None,
        features: Features::default(),
    };

    // `-Q` submits the requests on standard input. It connects only if the input has at least one request.
    if options.mode == Mode::Queue {
        let mut queuer = Queuer::for_any(&targets, &ehlo, options.fsname.as_deref());
        return queue_standard_input(&mut queuer, &targets, settings, output);
    }

    let mut connection = connect_to_any(&targets, &ehlo)
        .map_err(|error| format!("{error}{}", connection_advice(&error, &targets, settings)))?;
    if matches!(options.mode, Mode::Recv | Mode::Drain) {
        // These debugging modes receive requests like a mover. `--drain` completes them without running them.
        let reports_success = options.mode == Mode::Drain;
        mover::run(&mut connection, settings, reports_success, options.iterations, output)?;
    } else {
        send_status_or_lock(&mut connection, options, settings, output)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns troubleshooting advice for an unreachable server, or an empty string if the error needs none.
fn connection_advice(error: &ConnectionError, targets: &[Target], settings: &Settings) -> String {
    if !matches!(error, ConnectionError::GaveUp { .. } | ConnectionError::Unknown { .. }) {
        return String::new();
    }
    let choice = if settings.server_set {
        "To use another server, pass -H HOST and -p PORT, or set `host` and `port` in the \
             configuration file"
    } else {
        "No host or port is configured, so the default address was used; pass -H HOST, or set `host HOST` \
         in /etc/coordinatool.conf"
    };
    let check = match (error, targets) {
        (ConnectionError::Unknown { .. }, _) => "",
        (_, [Target { way: ServerTransport::Local(_), .. }]) => {
            "Check that the daemon is running: systemctl status 'coordinatool*'. A standby has no local \
             socket. "
        }
        _ => {
            "Check that the daemon is running on that host (systemctl status 'coordinatool*'), \
                 that it listens on this port, and that no firewall blocks the port. "
        }
    };
    format!("\n{check}{choice}.")
}

/// Returns the servers to try, in order. If `host` is a path, that socket is the only server. If no server is
/// configured, a local daemon's socket is used, and the hosts are tried after it only with `failover on`. In
/// all other cases the servers are the configured hosts.
fn servers_to_try(options: &Options, settings: &Settings) -> Result<Vec<Target>> {
    let timeout = options.timeout.map(|seconds| Duration::from_secs(seconds.into()));
    if settings.host.starts_with('/') {
        return Ok(vec![local_target(settings.host.clone().into(), settings, timeout)]);
    }

    let mut targets = Vec::new();
    let has_configured_server = settings.server_set;
    if !has_configured_server && let Some(socket) = local::find(&settings.local_socket, &settings.host)? {
        targets.push(local_target(socket, settings, timeout));
        // With failover, TCP is tried too: a standby has no local socket, but its port leads to the active
        // daemon.
        let failover = settings::daemon_value(options, &HostEnvironment, "failover");
        let has_failover = failover.is_some_and(|value| parse_switch(&value) == Ok(true));
        if !has_failover {
            return Ok(targets);
        }
    }

    // If `host` lists no name, use its whole value as the name. The name lookup then reports the error.
    let mut hosts = settings::hosts(&settings.host);
    if hosts.is_empty() {
        hosts.push(&settings.host);
    }
    for host in hosts {
        targets.push(tcp_target(host, settings, timeout)?);
    }
    Ok(targets)
}

fn local_target(socket: PathBuf, settings: &Settings, timeout: Option<Duration>) -> Target {
    let host = socket.display().to_string();
    Target { host, port: settings.port.clone(), way: ServerTransport::Local(socket), timeout }
}

/// Chooses the transport to a host: TLS or plain TCP.
fn tcp_target(host: &str, settings: &Settings, timeout: Option<Duration>) -> Result<Target> {
    let plain =
        Target { host: host.to_owned(), port: settings.port.clone(), way: ServerTransport::Plain, timeout };
    let Some(credentials) = settings.security.credentials(PskChoice::Anybody)? else { return Ok(plain) };

    let name = server_name(settings.security.server_name.as_deref().unwrap_or(host)).map_err(|error| {
        format!(
            "invalid host name for TLS: {error}; set tls_server_name to the name in the server's \
                 certificate"
        )
    })?;
    let config = credentials.load().context("cannot load the TLS credentials")?;
    let way = ServerTransport::Tls { config: std::sync::Arc::new(config), name };
    Ok(Target { port: settings.security.port.clone(), way, ..plain })
}

/// Sends a `status` or `lock` request and prints the reply, unless `-i 0` was given. As in the C client, a
/// rejected lock is printed but is not a failure.
fn send_status_or_lock(
    connection: &mut Connection,
    options: &Options,
    settings: &Settings,
    output: &mut Output<impl Write>,
) -> Result {
    let mut message = Vec::new();
    let command = if let Mode::Lock(lock) = options.mode {
        write_lock(lock, &mut message);
        "lock"
    } else {
        write_status(settings.verbose.into(), &mut message);
        "status"
    };
    connection.send(&message)?;

    // `-i` is the number of replies to wait for.
    if options.iterations == Some(0) {
        return Ok(());
    }

    let reply = connection.receive(Some(connection.reply_timeout()))?;
    match (command, parse_reply(&reply)?) {
        ("status", ServerMessage::Status(_)) => mover::show(command, &reply, output)?,
        ("lock", ServerMessage::Lock(Ok(()))) => output.text("ok\n")?,
        ("lock", ServerMessage::Lock(Err(failure))) => {
            output.text(&format!("error locking: {}\n", failure.error))?
        }
        (_, other) => return Err(format!("unexpected reply to `{command}`: {other:?}").into()),
    }
    Ok(())
}

/// Submits the requests on standard input, and prints the merged replies. The exit code is a failure if a
/// line is invalid, or if the server has not accounted for every request. `targets` and `settings` are used
/// only for the advice in a connection error.
fn queue_standard_input(
    queuer: &mut Queuer,
    targets: &[Target],
    settings: &Settings,
    output: &mut Output<impl Write>,
) -> Result<ExitCode> {
    let mut input = BufReader::with_capacity(INPUT_BUFFER_BYTES, io::stdin().lock());
    let result = queuer.run(&mut input);
    let summary = &queuer.summary;
    for note in summary.notes() {
        tracing::warn!("{note}");
    }

    let stopped_early = match result {
        // Replies are missing after these errors, so a merged reply would be wrong.
        Err(QueueError::Connection(error)) => {
            let advice = connection_advice(&error, targets, settings);
            return Err(format!("{error}{}{advice}", progress_before_failure(summary)).into());
        }
        Err(unexpected_reply @ QueueError::Answer(_)) => return Err(unexpected_reply.into()),
        // The server has replied to all requests that were sent. Print the replies first, and then the error.
        Err(error @ (QueueError::Input(_) | QueueError::Stopped(_))) => Some(error),
        Ok(()) => None,
    };

    if summary.sent > 0 {
        mover::show("queue", &summary.reply(), output)?;

        // The server must count each request as enqueued or as skipped. The error text is the same as in the
        // C client.
        let Summary { sent, enqueued, skipped, .. } = *summary;
        if summary.failure.is_none() && sent != enqueued + skipped {
            output
                .text(&format!("didn't process all records (expected {sent}, got {enqueued}+{skipped})\n"))?;
            return Ok(ExitCode::FAILURE);
        }
    }

    if let Some(error) = stopped_early {
        return Err(error.into());
    }
    // The server continues after items that it cannot parse. The C client then exits with 0, but this client
    // reports a failure.
    if summary.sent > 0
        && let Some(failure) = &summary.failure
    {
        return Err(format!("the server rejected some requests: {failure}").into());
    }
    Ok(if summary.bad_lines > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Returns the end of the message for a lost connection, or an empty string if nothing was sent.
fn progress_before_failure(summary: &Summary) -> String {
    let Summary { sent, answered, enqueued, skipped, .. } = *summary;
    if sent == 0 {
        return String::new();
    }
    let unanswered = sent - answered;
    format!(
        ": {answered} requests were acknowledged ({enqueued} queued, {skipped} already known), {unanswered} \
         were sent but not acknowledged, and the rest were not sent; run the command again (the daemon \
         skips the requests that it already has)"
    )
}
