//! Executes the control commands that `lustre-sim` sends.

use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use lustreapi_sys::Fid;
use serde_json::{Value, json};

use super::calls::Server;
use super::state::{Shared, State, errno};
use super::tree::metadata_of;
use crate::changelog::Record;
use crate::control::{ClientStatus, Command, MdtStatus, Status, Storage, Until};
use crate::mdt::{Action, Answer, Call, ClientId, Errno, FsEvent, RecordStatus};

/// The reply to a command: JSON, or an errno and a message.
pub type Reply<T = Value> = Result<T, (Errno, String)>;

fn command_error(error: Errno, text: impl Into<String>) -> (Errno, String) {
    (error, text.into())
}

fn parse_fid(text: &str) -> Result<Fid, (Errno, String)> {
    text.parse().map_err(|e: lustreapi_sys::ParseFidError| command_error(Errno::INVAL, e.to_string()))
}

fn client_of_uuid(state: &State, uuid: &str) -> Result<ClientId, (Errno, String)> {
    let found = state.clients.iter().find(|(_, client)| client.uuid == uuid);
    found
        .map(|(id, _)| *id)
        .ok_or_else(|| command_error(Errno::NOENT, format!("no client has the UUID `{uuid}`")))
}

/// Executes a command. `number` is the sender's client node number.
pub fn execute(
    shared: &Shared,
    server: &Server<'_>,
    command: Command,
    number: u32,
    fds: &[OwnedFd],
) -> Reply<String> {
    let target = || {
        fds.first()
            .ok_or_else(|| command_error(Errno(libc::EBADF as u16), "the command requires a file descriptor"))
    };
    let reply: Reply = match command {
        Command::Status => Ok(to_value(&status(&shared.lock()))?),
        Command::Ledger => {
            let mut state = shared.lock();
            state.sync();
            let entries: Vec<_> = state.fs.ledger().collect();
            let strays: Vec<_> = state.fs.mdts().iter().flat_map(|mdt| &mdt.ledger().strays).collect();
            // The ledger is large and tests poll it, so serialize it directly without building a `Value`.
            return Ok(format!(r#"{{"entries":{},"strays":{}}}"#, to_text(&entries)?, to_text(&strays)?));
        }
        Command::Calls => {
            let mut state = shared.lock();
            // A call enters the history just after its effects become visible. Wait for the calls in
            // progress, so that the reply includes them. Do not wait for blocked calls, which have had no
            // effect yet.
            while state.serving > state.blocked() {
                shared.wait(&mut state, Duration::from_millis(50));
            }
            Ok(to_value(&state.calls)?)
        }
        Command::GetParam { pattern } => {
            let mut state = shared.lock();
            state.feed(FsEvent::Tick);
            let text = state.fs.get_param(&pattern).or_else(|_| state.changelog_param(&pattern));
            text.map(Value::String).map_err(|e| command_error(e, format!("param_path '{pattern}': {e}")))
        }
        Command::SetParam { pattern, value, permanent: true } => {
            let mut state = shared.lock();
            let _ = state.set_param(&pattern, &value);
            state.fs.keep_param(&pattern, &value);
            Ok(Value::Null)
        }
        Command::ParamFiles => {
            let state = shared.lock();
            to_value(&[state.fs.param_files(), state.changelog_param_files()].concat())
        }
        Command::SetParam { pattern, value, permanent: false } => {
            let result = shared.lock().set_param(&pattern, &value);
            result
                .map(|()| Value::Null)
                .map_err(|e| command_error(e, format!("cannot set {pattern}={value}: {e}")))
        }
        Command::StopMdt { index } => mdt_event(shared, index, FsEvent::StopMdt(index)),
        Command::CrashInRestore { index } => mdt_event(shared, index, FsEvent::CrashInRestore(index)),
        Command::StartMdt { index } => mdt_event(shared, index, FsEvent::StartMdt(index)),
        Command::DirectoryMdt { index } => {
            let metadata =
                metadata_of(target()?.as_fd()).map_err(|e| command_error(Errno::IO, e.to_string()))?;
            let mut state = shared.lock();
            if index as usize >= state.fs.mdts().len() {
                return Err(command_error(Errno::INVAL, format!("MDT {index} does not exist")));
            }
            if !metadata.is_dir() {
                return Err(command_error(Errno(libc::ENOTDIR as u16), "not a directory"));
            }
            state.tree.set_directory_mdt(&metadata, index);
            Ok(Value::Null)
        }
        Command::Adopt { fid } => {
            let wanted = fid.as_deref().map(parse_fid).transpose()?;
            let fid = shared.lock().fid_of(target()?.as_fd(), wanted);
            fid.map(|fid| Value::String(fid.to_string())).map_err(|e| command_error(e, e.to_string()))
        }
        Command::Access => {
            let fd = target()?.as_fd();
            let pending = {
                let mut state = shared.lock();
                let client = state.client_of(number, Some(fd));
                let fid = state.fid_of(fd, None).map_err(|e| command_error(e, e.to_string()))?;
                state.begin_call(client, &crate::mdt::Cred::root(), Call::Access { fid })
            };
            match server.finish(pending) {
                Ok(Answer::Done | Answer::DataVersion(_)) => Ok(Value::Null),
                Ok(_) => Err(command_error(Errno::PROTO, "unexpected reply from the MDT")),
                Err(e) => Err(command_error(e, e.to_string())),
            }
        }
        Command::Wait { until, timeout_ms } => wait(shared, &until, Duration::from_millis(timeout_ms)),
        Command::Redeliver => Ok(json!(shared.lock().redeliver())),
        Command::ReplayCreations => {
            let mut state = shared.lock();
            state.replayed_files = state.tree.fids().into_iter().map(|(fid, _)| fid).collect();
            Ok(Value::Null)
        }
        Command::KeepStrictSizes => {
            shared.lock().tree.keep_strict_sizes();
            Ok(Value::Null)
        }
        Command::Evict { uuid, mdt } => {
            let mut state = shared.lock();
            let client = client_of_uuid(&state, &uuid)?;
            state.feed(FsEvent::Evict { client, mdt });
            Ok(Value::Null)
        }
        Command::Silence { uuid } => {
            let mut state = shared.lock();
            let client = client_of_uuid(&state, &uuid)?;
            state.clients.entry(client).and_modify(|client| client.is_silent = true);
            Ok(Value::Null)
        }
        Command::Unmount { uuid } => {
            let mut state = shared.lock();
            let client = client_of_uuid(&state, &uuid)?;
            state.feed(FsEvent::Unmount { client });
            // The next call through this mount creates a new client, as if it had been mounted again.
            state.clients.remove(&client);
            Ok(Value::Null)
        }
        Command::Advance { seconds } => {
            let mut state = shared.lock();
            state.clock.advance(Duration::from_secs(seconds));
            state.feed(FsEvent::Tick);
            Ok(Value::Null)
        }
        Command::Faults(faults) => {
            shared.lock().faults = faults;
            Ok(Value::Null)
        }
        Command::Sync => {
            let mut state = shared.lock();
            state.sync();
            state.feed(FsEvent::Tick);
            Ok(Value::Null)
        }
        Command::RegisterChangelogUser { .. } | Command::DeregisterChangelogUser { .. }
            if !server.cred().admin =>
        {
            Err(command_error(Errno::ACCES, "only root can manage changelog users"))
        }
        Command::RegisterChangelogUser { mdt, name } => with_namespace(server, |state| {
            let now = state.clock.since_epoch();
            state.changelog(mdt)?.register(now, name)
        }),
        Command::DeregisterChangelogUser { mdt, user } => {
            with_namespace(server, |state| state.changelog(mdt)?.deregister(&user))
        }
        Command::PrintChangelog { first, last } => {
            let device = target()?.as_fd();
            with_namespace(server, |state| {
                let records = state.changelog_of_device(device)?.records_from(first);
                Ok(records
                    .take_while(|record| record.index <= last)
                    .flat_map(Record::to_line)
                    .collect::<Vec<_>>())
            })
        }
        Command::Storage => with_namespace(server, |state| {
            let osts = (0..).map_while(|index| state.ost_usage(index)).collect();
            Ok(Storage {
                fsname: state.fsname().to_owned(),
                osts,
                pools: state.osts.pools().to_vec(),
                lfs_of_2_15: state.fs.behaviour().lfs_of_2_15,
            })
        }),
        Command::SetOst { index, settings } => {
            with_namespace(server, |state| state.osts.configure(index, settings))
        }
        Command::CreatePool { pool } => with_namespace(server, |state| {
            state.osts.create_pool(&pool)?;
            state.publish_pools().map_err(errno)
        }),
        Command::AddToPool { pool, ost } => with_namespace(server, |state| {
            state.osts.add_to_pool(&pool, ost)?;
            state.publish_pools().map_err(errno)
        }),
        Command::Layout => {
            let file = target()?.as_fd();
            with_namespace(server, |state| {
                let fid = state.fid_of(file, None)?;
                state.namespace.layout(fid).cloned().ok_or(Errno::NODATA)
            })
        }
        Command::ChangeLayout { change } => {
            let file = target()?.as_fd();
            with_namespace(server, |state| {
                let fid = state.fid_of(file, None)?;
                state.change_layout(fid, change)
            })
        }
        // Only reply here. The thread that serves this connection stops the server.
        Command::Shutdown => Ok(Value::Null),
    };
    reply.map(|value| value.to_string())
}

/// Runs a command after all earlier changes to the backing directory have been processed.
fn with_namespace<T: serde::Serialize>(
    server: &Server<'_>,
    run: impl FnOnce(&mut State) -> Result<T, Errno>,
) -> Reply {
    match server.tracked_state().and_then(|mut state| run(&mut state)) {
        Ok(value) => to_value(&value),
        Err(error) => {
            Err(command_error(error, std::io::Error::from_raw_os_error(error.0.into()).to_string()))
        }
    }
}

fn to_text<T: serde::Serialize>(value: &T) -> Reply<String> {
    serde_json::to_string(value).map_err(|e| command_error(Errno::IO, e.to_string()))
}

fn to_value<T: serde::Serialize>(value: &T) -> Reply {
    serde_json::to_value(value).map_err(|e| command_error(Errno::IO, e.to_string()))
}

fn mdt_event(shared: &Shared, index: u32, event: FsEvent) -> Reply {
    let mut state = shared.lock();
    if index as usize >= state.fs.mdts().len() {
        return Err(command_error(Errno::INVAL, format!("MDT {index} does not exist")));
    }
    state.feed(event);
    Ok(Value::Null)
}

fn status(state: &State) -> Status {
    let clients = state.clients.iter().map(|(id, client)| {
        let (queued_lists, pipe_full) = client
            .pipes()
            .map(|pipe| pipe.backlog())
            .fold((0, false), |(lists, full), (more, also)| (lists + more, full || also));
        ClientStatus {
            client: id.0,
            uuid: client.uuid.clone(),
            mount: client.mount.as_ref().map(|m| m.display().to_string()),
            registered: client.is_registered(),
            queued_lists,
            pipe_full,
        }
    });
    let mdts = state.fs.mdts().iter().map(|mdt| MdtStatus {
        name: mdt.name(),
        up: mdt.is_up(),
        coordinator: mdt.cdt_state().name().to_owned(),
    });
    Status {
        fsname: state.fsname().to_owned(),
        mdts: mdts.collect(),
        clients: clients.collect(),
        files: state.tree.len(),
        blocked_calls: state.blocked(),
        wrapped_layouts: state.wrapped_layouts,
        wall: state.clock.now().wall,
        faults: state.faults.clone(),
    }
}

fn wait(shared: &Shared, until: &Until, timeout: Duration) -> Reply {
    let fids = match until {
        Until::State { fids, .. } => fids.iter().map(|fid| parse_fid(fid)).collect::<Result<Vec<_>, _>>()?,
        _ => Vec::new(),
    };
    let start = Instant::now();
    let mut state = shared.lock();
    loop {
        state.sync();
        if holds(&state, until, &fids) {
            return Ok(Value::Null);
        }
        let left = timeout.saturating_sub(start.elapsed());
        if left.is_zero() {
            return Err(command_error(Errno(libc::ETIMEDOUT as u16), "timed out"));
        }
        shared.wait(&mut state, left.min(Duration::from_millis(50)));
    }
}

fn holds(state: &State, until: &Until, fids: &[Fid]) -> bool {
    match until {
        Until::State { set, clear, .. } => fids.iter().all(|fid| {
            state
                .fs
                .file(*fid)
                .is_some_and(|file| file.hsm.flags & set == *set && file.hsm.flags & clear == 0)
        }),
        Until::Ended { at_least } => {
            let mut count = 0;
            let all = state.fs.ledger().inspect(|_| count += 1).all(|entry| entry.end.is_some());
            all && count >= *at_least
        }
        Until::Started { at_least } => {
            let started =
                state.fs.ledger().filter(|e| e.status == RecordStatus::Started && e.action != Action::Cancel);
            started.count() >= *at_least
        }
        Until::Agents { at_least } => {
            let attached = state.clients.values().filter(|client| client.is_registered()).count();
            attached >= *at_least
                && state.fs.mdts().first().is_some_and(|mdt| mdt.agents().len() >= *at_least)
        }
        Until::NoAgents => state.clients.values().all(|client| !client.is_registered()),
        Until::Calls { name, at_least } => {
            state.calls.iter().filter(|call| call.name == *name).count() >= *at_least
        }
    }
}
