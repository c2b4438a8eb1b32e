//! The `lustre-sim` program, which runs an embedded Lustre and controls it with commands similar to `lfs` and
//! `lctl`.

use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::{Parser, Subcommand};
use lustre_sim::client::{Client, ClientError};
use lustre_sim::control::{Command, Faults, Until};
use lustre_sim::library;
use lustre_sim::mdt::{Action, Behaviour, CurrentAction, Extent, HsmState, lfs_hsm_action, lfs_hsm_state};
use lustre_sim::server::{DEFAULT_OST_BYTES, Options, Server};
use lustre_sim::storage::OstSettings;
use lustre_sim::tools::{self, Session, Tool};
use lustreapi_sys::{Fid, abi};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

type Failure = Box<dyn std::error::Error>;

/// Run and control an embedded Lustre: a directory that behaves like a Lustre file system for HSM programs.
#[derive(Parser)]
#[command(name = "lustre-sim", version)]
struct Arguments {
    /// Any path in the file system; used by commands that take no file argument.
    #[arg(
        short = 'C',
        long,
        global = true,
        value_name = "PATH",
        env = "LUSTRE_SIM_ROOT",
        default_value = "."
    )]
    at: PathBuf,
    #[command(subcommand)]
    command: Verb,
}

#[derive(clap::Args)]
struct RequestArguments {
    /// Archive id; 0 uses the file's archive or the default archive.
    #[arg(short, long, default_value_t = 0)]
    archive: u32,
    /// Data to pass to the copytool.
    #[arg(short = 'D', long, default_value = "")]
    data: std::ffi::OsString,
    /// Submit the request even if the file's state makes it unnecessary.
    #[arg(short, long)]
    force: bool,
    /// Submit one request per file instead of one request for all files.
    #[arg(long)]
    each: bool,
    /// Files, or FIDs in brackets.
    #[arg(required = true)]
    files: Vec<PathBuf>,
}

#[derive(Subcommand)]
enum Verb {
    /// Serve a directory until SIGINT, SIGTERM or `shutdown`.
    Serve {
        /// The directory to use as the file system's root.
        #[arg(long)]
        root: PathBuf,
        /// Name of the file system.
        #[arg(long, default_value = "testfs0")]
        fsname: String,
        /// Number of MDTs.
        #[arg(long, default_value_t = 2)]
        mdts: u32,
        /// Number of OSTs.
        #[arg(long, default_value_t = 2)]
        osts: u32,
        /// Capacity of each OST.
        #[arg(long, value_name = "BYTES", default_value_t = DEFAULT_OST_BYTES)]
        ost_size: u64,
        /// An additional mount point; may be repeated.
        #[arg(long)]
        mount: Vec<PathBuf>,
        /// A parameter to set whenever an MDT starts, such as `max_requests=3` or
        /// `mdt.testfs0-MDT0000.hsm.loop_period=1`.
        #[arg(long, value_name = "NAME=VALUE")]
        param: Vec<String>,
        /// Behave like Lustre 2.15. This is the default.
        #[arg(long, group = "lustre_version")]
        old: bool,
        /// Behave like Lustre 2.17.0.
        #[arg(long, group = "lustre_version")]
        released: bool,
        /// Behave like the development version 2.17.57.
        #[arg(long, group = "lustre_version")]
        next: bool,
        /// Initial wall clock time in seconds since 1970. The first cookie is this value plus 1.
        #[arg(long)]
        wall: Option<i64>,
        /// Speed of the clock as a multiple of real time.
        #[arg(long, default_value_t = 1.0)]
        time_scale: f64,
        /// A file to create once the file system is ready.
        #[arg(long)]
        ready_file: Option<PathBuf>,
    },
    /// Create a directory with liblustreapi.so.1 for LD_LIBRARY_PATH, and print its path.
    LibDir {
        /// The directory to create; the default is `.lustre/lib` in the file system.
        dir: Option<PathBuf>,
    },
    /// Create a directory with `lfs` and `lctl` for PATH, and print its path.
    BinDir {
        /// The directory to create; the default is `.lustre/bin` in the file system.
        dir: Option<PathBuf>,
    },
    /// Submit archive requests.
    Archive(RequestArguments),
    /// Submit restore requests.
    Restore(RequestArguments),
    /// Submit requests to remove the archived copies of files.
    Remove(RequestArguments),
    /// Release files.
    Release(RequestArguments),
    /// Cancel the current HSM requests of files.
    Cancel(RequestArguments),
    /// Show the HSM states of files, like `lfs hsm_state`.
    State {
        /// The files to show.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Show the current HSM actions of files, like `lfs hsm_action`.
    Action {
        /// The files to show.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Set or clear HSM flags, like `lfs hsm_set` and `lfs hsm_clear`.
    SetState {
        /// Flags to set: exists, dirty, archived, norelease, noarchive, lost, released.
        #[arg(long, value_delimiter = ',')]
        set: Vec<String>,
        /// Flags to clear.
        #[arg(long, value_delimiter = ',')]
        clear: Vec<String>,
        /// New archive id.
        #[arg(long, default_value_t = 0)]
        archive: u32,
        /// The files to change.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Turn an existing empty file into a released file of the given size.
    Import {
        /// Archive id.
        #[arg(long, default_value_t = 1)]
        archive: u32,
        /// Size in bytes.
        #[arg(long)]
        size: u64,
        /// The file to import.
        file: PathBuf,
    },
    /// Print a file's content, restoring the file first if it is released.
    Read {
        /// The file to read.
        file: PathBuf,
    },
    /// Print the FIDs of files.
    Path2fid {
        /// The files to look up.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Assign a FID to a file that has none yet.
    SetFid {
        /// The FID to assign.
        fid: Fid,
        /// The file that gets the FID.
        file: PathBuf,
    },
    /// Create a directory whose files are placed on the given MDT.
    Mkdir {
        /// Index of the MDT.
        #[arg(long, default_value_t = 0)]
        mdt: u32,
        /// The directory to create.
        dir: PathBuf,
    },
    /// Print parameters, like `lctl get_param`.
    GetParam {
        /// Print only the values.
        #[arg(short = 'n')]
        values_only: bool,
        /// Parameter patterns, such as `mdt.*.hsm.actions`.
        #[arg(required = true)]
        patterns: Vec<String>,
    },
    /// Set parameters, like `lctl set_param`.
    SetParam {
        /// Assignments, such as `mdt.*.hsm.max_requests=10`.
        #[arg(required = true)]
        settings: Vec<String>,
    },
    /// Stop, start or restart an MDT.
    Mdt {
        /// The action to perform.
        #[arg(value_name = "ACTION", value_parser = ["stop", "start", "restart"])]
        what: String,
        /// Index of the MDT.
        index: u32,
    },
    /// Change the size, fullness or health of an OST.
    Ost {
        /// Index of the OST.
        index: u32,
        #[command(flatten)]
        settings: OstSettings,
    },
    /// Deliver each copytool's last action list again.
    Redeliver,
    /// Evict a client.
    Evict {
        /// Evict the client from this MDT only.
        #[arg(long)]
        mdt: Option<u32>,
        /// The client's UUID, as shown in hsm.agents.
        uuid: String,
    },
    /// Make a client's host silent: an MDT that sends it requests blocks until `unmount` evicts the client.
    Silence {
        /// The client's UUID, as shown in hsm.agents.
        uuid: String,
    },
    /// Unmount a client; its copytool receives a shutdown message.
    Unmount {
        /// The client's UUID, as shown in hsm.agents.
        uuid: String,
    },
    /// Replace the fault injection settings; without options, disable all faults.
    Faults {
        /// Number of upcoming action lists to deliver twice.
        #[arg(long, default_value_t = 0)]
        deliver_twice: u32,
        /// Number of upcoming action lists to drop.
        #[arg(long, default_value_t = 0)]
        fail_deliveries: u32,
        /// Delay every action list by this many milliseconds.
        #[arg(long, default_value_t = 0)]
        delay_ms: u64,
    },
    /// Advance the simulated clock.
    Advance {
        /// Number of seconds to advance.
        seconds: u64,
    },
    /// Wait for a condition, and fail if it does not hold before the timeout.
    Wait {
        /// Timeout in seconds.
        #[arg(long, default_value_t = 30.0)]
        timeout: f64,
        #[command(subcommand)]
        until: WaitFor,
    },
    /// Print the history and result of every request.
    Ledger {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print the ioctls and other calls that the server has served.
    Calls {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print the server's state as JSON.
    Status,
    /// Stop the server.
    Shutdown,
}

#[derive(Subcommand)]
enum WaitFor {
    /// Wait until every file has the flags in `--set` and none of the flags in `--clear`.
    State {
        /// Flags that must be set.
        #[arg(long, value_delimiter = ',')]
        set: Vec<String>,
        /// Flags that must not be set.
        #[arg(long, value_delimiter = ',')]
        clear: Vec<String>,
        /// The files to check.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Wait until every request has completed.
    Ended {
        /// Minimum number of requests that must have been submitted.
        #[arg(default_value_t = 0)]
        at_least: usize,
    },
    /// Wait until enough requests are started.
    Started {
        /// Minimum number of started requests.
        at_least: usize,
    },
    /// Wait until enough copytools are registered.
    Agents {
        /// Minimum number of copytools.
        at_least: usize,
    },
    /// Wait until no copytool is registered.
    NoAgents,
}

fn main() -> ExitCode {
    let mut words = std::env::args_os();
    let program = words.next().unwrap_or_default();
    if let Some(tool) = Tool::called(&program) {
        let root = tools::root_here(&program);
        let mut io = Session { out: &mut std::io::stdout(), err: &mut std::io::stderr(), root };
        // If writing the output fails, for example on a closed pipe, exit without a message.
        return tool.run(&words.collect::<Vec<_>>(), &mut io).map_or(ExitCode::FAILURE, ExitCode::from);
    }
    let arguments = Arguments::parse();
    let wanted = std::env::var("LUSTRE_SIM_LOG").ok().and_then(|wanted| wanted.parse::<Targets>().ok());
    let wanted = wanted.unwrap_or_else(|| Targets::new().with_default(tracing::Level::WARN));
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
    let logs = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(is_terminal);
    tracing_subscriber::registry().with(logs.with_filter(wanted)).init();
    match run(arguments) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("lustre-sim: {error}");
            let errno = error.downcast_ref::<ClientError>().and_then(ClientError::errno);
            ExitCode::from(errno.and_then(|e| u8::try_from(e).ok()).unwrap_or(1))
        }
    }
}

fn run(arguments: Arguments) -> Result<ExitCode, Failure> {
    let here = || Client::of(&arguments.at);
    let mut out = std::io::stdout().lock();
    match arguments.command {
        Verb::Serve {
            root,
            fsname,
            mdts,
            osts,
            ost_size,
            mount,
            param,
            old,
            released,
            next,
            wall,
            time_scale,
            ready_file,
        } => {
            let mut options = Options::new(root);
            options.fsname = fsname;
            options.mdts = mdts;
            options.osts = osts;
            options.ost_bytes = ost_size;
            options.mounts = mount;
            options.wall = wall;
            options.rate = time_scale;
            if old {
                options.behaviour = Behaviour::V2_15;
            }
            if released {
                options.behaviour = Behaviour::V2_17;
            }
            if next {
                options.behaviour = Behaviour::NEXT;
            }
            for setting in &param {
                options.params.push(split_setting(setting)?);
            }
            serve(options, ready_file.as_deref())?;
        }
        Verb::LibDir { dir } => {
            let dir = match dir {
                Some(dir) => dir,
                None => here()?.root().join(".lustre/lib"),
            };
            library::make_dir(&dir)?;
            writeln!(out, "{}", dir.display())?;
        }
        Verb::BinDir { dir } => {
            let dir = match dir {
                Some(dir) => dir,
                None => here()?.root().join(".lustre/bin"),
            };
            tools::make_dir(&dir)?;
            writeln!(out, "{}", dir.display())?;
        }
        Verb::Archive(r) => return request(abi::HUA_ARCHIVE, &r, &arguments.at),
        Verb::Restore(r) => return request(abi::HUA_RESTORE, &r, &arguments.at),
        Verb::Remove(r) => return request(abi::HUA_REMOVE, &r, &arguments.at),
        Verb::Release(r) => return request(abi::HUA_RELEASE, &r, &arguments.at),
        Verb::Cancel(r) => return request(abi::HUA_CANCEL, &r, &arguments.at),
        Verb::State { files } => {
            return for_each(&files, |client, file| {
                let state = client.state(file)?;
                let state = HsmState { flags: state.flags, archive_id: state.archive_id };
                println!("{}", lfs_hsm_state(&file.to_string_lossy(), state));
                Ok(())
            });
        }
        Verb::Action { files } => {
            return for_each(&files, |client, file| {
                let (state, hua, offset, length) = client.action(file)?;
                let current = CurrentAction {
                    action: Action::from_hua(hua),
                    running: state == abi::HPS_RUNNING,
                    location: Extent { offset, length },
                };
                println!("{}", lfs_hsm_action(&file.to_string_lossy(), current));
                Ok(())
            });
        }
        Verb::SetState { set, clear, archive, files } => {
            let set = flags(&set)?;
            let clear = flags(&clear)?;
            return for_each(&files, |client, file| {
                client.set_state(file, set.into(), clear.into(), archive)
            });
        }
        Verb::Import { archive, size, file } => import(&file, archive, size)?,
        Verb::Read { file } => out.write_all(&Client::of(&file)?.read(&file)?)?,
        Verb::Path2fid { files } => {
            return for_each(&files, |client, file| {
                println!("{}", client.fid(file)?);
                Ok(())
            });
        }
        Verb::SetFid { fid, file } => Client::of(&file)?.adopt(&file, fid)?,
        Verb::Ost { index, settings } => here()?.set_ost(index, settings)?,
        Verb::Mkdir { mdt, dir } => Client::of(&dir)?.mkdir(&dir, mdt)?,
        Verb::GetParam { values_only, patterns } => {
            for pattern in &patterns {
                let text = here()?.get_param(pattern)?;
                if values_only {
                    write!(out, "{}", without_names(&text))?;
                } else {
                    write!(out, "{text}")?;
                }
            }
        }
        Verb::SetParam { settings } => {
            for setting in &settings {
                let (name, value) = split_setting(setting)?;
                here()?.set_param(&name, &value)?;
                writeln!(out, "{name}={value}")?;
            }
        }
        Verb::Mdt { what, index } => {
            let client = here()?;
            if what != "start" {
                client.command(&Command::StopMdt { index }, &[])?;
            }
            if what != "stop" {
                client.command(&Command::StartMdt { index }, &[])?;
            }
        }
        Verb::Redeliver => drop(here()?.command(&Command::Redeliver, &[])?),
        Verb::Evict { mdt, uuid } => drop(here()?.command(&Command::Evict { uuid, mdt }, &[])?),
        Verb::Silence { uuid } => drop(here()?.command(&Command::Silence { uuid }, &[])?),
        Verb::Unmount { uuid } => drop(here()?.command(&Command::Unmount { uuid }, &[])?),
        Verb::Faults { deliver_twice, fail_deliveries, delay_ms } => {
            let faults = Faults { deliver_twice, fail_deliveries, delay_ms };
            here()?.command(&Command::Faults(faults), &[])?;
        }
        Verb::Advance { seconds } => drop(here()?.command(&Command::Advance { seconds }, &[])?),
        Verb::Wait { timeout, until } => {
            let (client, until) = match until {
                WaitFor::State { set, clear, files } => {
                    let client = Client::of(&files[0])?;
                    let mut fids = Vec::new();
                    for file in &files {
                        fids.push(client.fid(file)?.to_string());
                    }
                    (client, Until::State { fids, set: flags(&set)?, clear: flags(&clear)? })
                }
                WaitFor::Ended { at_least } => (here()?, Until::Ended { at_least }),
                WaitFor::Started { at_least } => (here()?, Until::Started { at_least }),
                WaitFor::Agents { at_least } => (here()?, Until::Agents { at_least }),
                WaitFor::NoAgents => (here()?, Until::NoAgents),
            };
            client.wait(until, Duration::try_from_secs_f64(timeout)?)?;
        }
        Verb::Ledger { json } => {
            let ledger = here()?.ledger()?;
            if json {
                writeln!(out, "{}", serde_json::to_string_pretty(&ledger)?)?;
            } else {
                print_ledger(&mut out, &ledger)?;
            }
        }
        Verb::Calls { json } => {
            let calls = here()?.calls()?;
            if json {
                writeln!(out, "{}", serde_json::to_string_pretty(&calls)?)?;
            } else {
                for call in calls {
                    let fid = call.fid.unwrap_or_default();
                    let cookie = call.cookie.map(|c| format!("{c:#x}")).unwrap_or_default();
                    writeln!(out, "{} {} {fid} {cookie} = {}", call.pid, call.name, call.result)?;
                }
            }
        }
        Verb::Status => writeln!(out, "{}", serde_json::to_string_pretty(&here()?.status()?)?)?,
        Verb::Shutdown => drop(here()?.command(&Command::Shutdown, &[])?),
    }
    Ok(ExitCode::SUCCESS)
}

fn serve(options: Options, ready_file: Option<&Path>) -> Result<(), Failure> {
    // Signals are received by a thread, so the reaction is not limited to async-signal-safe calls.
    let signals = lustre_sim::server::catch_stop_signals()?;
    let server = Server::start(options)?;
    if let Err(error) = library::make_dir(&server.root().join(".lustre/lib")) {
        tracing::info!(%error, "cannot create .lustre/lib with liblustreapi.so.1");
    }
    if let Err(error) = tools::make_dir(&server.root().join(".lustre/bin")) {
        tracing::info!(%error, "cannot create .lustre/bin with lfs and lctl");
    }
    if let Some(path) = ready_file {
        std::fs::write(path, "")?;
    }
    let stop = server.stop_handle();
    std::thread::spawn(move || {
        signals.wait();
        stop.store(true, Ordering::Release);
    });
    server.wait();
    Ok(())
}

fn split_setting(text: &str) -> Result<(String, String), Failure> {
    let (name, value) = text
        .split_once('=')
        .ok_or_else(|| format!("invalid parameter setting `{text}`: expected NAME=VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}

fn flags(names: &[String]) -> Result<u32, Failure> {
    let mut out = 0;
    for name in names {
        out |= match name.as_str() {
            "exists" => abi::HS_EXISTS,
            "dirty" => abi::HS_DIRTY,
            "released" => abi::HS_RELEASED,
            "archived" => abi::HS_ARCHIVED,
            "norelease" => abi::HS_NORELEASE,
            "noarchive" => abi::HS_NOARCHIVE,
            "lost" => abi::HS_LOST,
            other => return Err(format!("unknown HSM flag `{other}`").into()),
        };
    }
    Ok(out)
}

/// Calls `f` for each file. Like `lfs`, it continues after an error and returns the last error's exit code.
fn for_each(
    files: &[PathBuf],
    mut f: impl FnMut(&Client, &Path) -> Result<(), ClientError>,
) -> Result<ExitCode, Failure> {
    let mut code = ExitCode::SUCCESS;
    for file in files {
        if let Err(error) = Client::of(file).and_then(|client| f(&client, file)) {
            eprintln!("lustre-sim: {error}");
            code = ExitCode::from(error.errno().and_then(|e| u8::try_from(e).ok()).unwrap_or(1));
        }
    }
    Ok(code)
}

/// Parses an argument such as `[0x200000402:0x1:0x0]` as a FID.
fn as_fid(name: &Path) -> Option<Fid> {
    let text = name.to_str()?;
    if text.starts_with('[') { text.parse().ok() } else { None }
}

fn request(hua: u32, r: &RequestArguments, at: &Path) -> Result<ExitCode, Failure> {
    let first = &r.files[0];
    let client = if as_fid(first).is_some() { Client::of(at)? } else { Client::of(first)? };
    let mut fids = Vec::new();
    for file in &r.files {
        fids.push(match as_fid(file) {
            Some(fid) => fid,
            None => client.fid(file)?,
        });
    }
    let data = r.data.clone().into_vec();
    let flags = if r.force { abi::HSM_FORCE_ACTION } else { 0 };
    let chunk = if r.each { 1 } else { fids.len() };
    for fids in fids.chunks(chunk) {
        client.request_fids(hua, r.archive, flags, fids, &data)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn import(file: &Path, archive: u32, size: u64) -> Result<(), Failure> {
    use std::os::fd::AsFd;
    use std::os::unix::fs::MetadataExt;
    let client = Client::of(file)?;
    client.fid(file)?;
    let handle = std::fs::File::options().read(true).write(true).open(file)?;
    let m = handle.metadata()?;
    let mut body = Vec::with_capacity(48);
    for word in [size, m.atime() as u64, m.mtime() as u64] {
        body.extend_from_slice(&word.to_ne_bytes());
    }
    for word in [m.atime_nsec() as u32, m.mtime_nsec() as u32, m.uid(), m.gid(), m.mode(), archive] {
        body.extend_from_slice(&word.to_ne_bytes());
    }
    client.ioctl(&file.display().to_string(), lustreapi_sys::ioctl::HSM_IMPORT, &body, handle.as_fd())?;
    Ok(())
}

/// Removes the `name=` prefix of each parameter, like `lctl get_param -n`.
fn without_names(text: &str) -> String {
    let mut out = String::new();
    for line in text.split_inclusive('\n') {
        let is_name = |name: &str| name.starts_with("mdt.") && !name.contains([' ', '[']);
        match line.split_once('=') {
            Some((name, value)) if is_name(name) => {
                if value != "\n" {
                    out.push_str(value);
                }
            }
            _ => out.push_str(line),
        }
    }
    out
}

fn print_ledger(out: &mut impl Write, ledger: &serde_json::Value) -> std::io::Result<()> {
    let empty = Vec::new();
    for entry in ledger["entries"].as_array().unwrap_or(&empty) {
        let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
        let end = &entry["end"];
        let errno = end["errno"].as_i64().map(|e| format!(" errno {e}")).unwrap_or_default();
        writeln!(
            out,
            "MDT{:04x} {:#x} {} {} archive {}: {}{errno}, sent {} times, {} completions accepted",
            entry["mdt"].as_u64().unwrap_or(0),
            entry["cookie"].as_u64().unwrap_or(0),
            text("fid"),
            text("action"),
            entry["archive_id"],
            text("status"),
            entry["sent"].as_array().map_or(0, Vec::len),
            entry["accepted_ends"],
        )?;
    }
    for stray in ledger["strays"].as_array().unwrap_or(&empty) {
        writeln!(out, "rejected completion: {stray}")?;
    }
    Ok(())
}
