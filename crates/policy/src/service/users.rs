//! Serves ordinary users on the port `user_listen`.
//!
//! Each command runs in a process of its own, so it shares no thread, lock, memory or database connection
//! with the rules, and can be killed.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_cli_common::policy::UndeleteOptions;
use coordinatool_cli_common::user_command::{UserCommand, UserVerb};
use coordinatool_user_access::protocol::{FrameType, MAX_FRAME_BYTES, Refusal, RefusalKind, Service};
use coordinatool_user_access::server::{Client, Handler, Listener, Slot};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::children::{ExitGuard, own_program};
use super::engine::{Engine, Role};
use crate::commands::RUN_FOR_USER;
use crate::coordinator::tls_paths;

/// The time in which an undelete that has lost its client may finish its batch of files.
const UNDELETE_STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The total time for which an undelete may wait for a client that reads its output slowly. The limit is
/// needed because the undelete can hold a lock meanwhile.
const MAX_UNDELETE_WRITE_WAIT: Duration = Duration::from_secs(10);

/// Binds `user_listen`, if it is set, and starts its thread.
pub(super) fn start(engine: &Arc<Engine>) -> io::Result<()> {
    let config = engine.config();
    let Some(address) = &config.user_listen else { return Ok(()) };

    let listener = Listener::bind(address, tls_paths(&config).map_err(io::Error::other)?)
        .map_err(|error| io::Error::other(format!("cannot listen on {address} (`user_listen`): {error}")))?;
    listener.start(engine.lustre.fsname(), Users { engine: Arc::clone(engine) })
}

struct Users {
    engine: Arc<Engine>,
}

impl Handler for Users {
    const SERVICE: Service = Service::Policy;
    type Command = UserCommand;

    async fn run(&self, command: UserCommand, slot: Slot, client: &mut Client) -> Result<u8, Refusal> {
        // A standby's index can be outdated.
        let (Some(exit_guard), Role::Active(_)) =
            (self.engine.children.delay_exit().await, self.engine.role())
        else {
            return Err(RefusalKind::Unavailable.because("this policy engine is not active"));
        };

        let uid = slot.uid();
        let undelete = match &command.verb {
            UserVerb::Undelete(options) if !options.list && !options.dry_run => Some(options),
            _ => None,
        };
        if let Some(UndeleteOptions { path, fid, since, to, .. }) = undelete {
            tracing::info!(
                event = "user_undelete",
                uid,
                ?path,
                ?fid,
                ?since,
                ?to,
                "a user starts an undelete"
            );
        }

        let mut child = self.spawn(uid).map_err(failed)?;
        let (Some(mut stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(failed("its process has no pipes"));
        };
        // Any return from this function drops `stdin` and `exit`, which stops the child process.
        let (exit_sender, exit) = oneshot::channel();
        tokio::task::spawn_local(supervise(child, (slot, exit_guard), undelete.is_some(), exit_sender));

        let mut line = serde_json::to_vec(&command).map_err(failed)?;
        line.push(b'\n');
        stdin.write_all(&line).await.map_err(failed)?;

        let max_write_wait = if undelete.is_some() { MAX_UNDELETE_WRITE_WAIT } else { Duration::MAX };
        tokio::select! {
            forwarded = forward(stdout, stderr, client, max_write_wait) => forwarded?,
            () = self.engine.children.stopping() => {
                return Err(failed("the engine is stopping; run the command again"));
            }
        }
        exit.await.ok().flatten().ok_or_else(|| failed("its process was killed"))
    }
}

impl Users {
    fn spawn(&self, uid: u32) -> io::Result<Child> {
        own_program()
            .args([RUN_FOR_USER, "--"])
            .arg(&self.engine.policy_path)
            .arg(uid.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
    }
}

fn failed(cause: impl std::fmt::Display) -> Refusal {
    RefusalKind::Failed.because(format!("cannot run the command: {cause}"))
}

/// Sends the exit code of `child` to `exit`. Kills the process if the receiver of `exit` is dropped. `slot`
/// is held until the process has ended, even if the process hangs in Lustre.
async fn supervise(
    mut child: Child,
    (slot, _exit_guard): (Slot, ExitGuard),
    is_undelete: bool,
    mut exit: oneshot::Sender<Option<u8>>,
) {
    let status = tokio::select! {
        status = child.wait() => status,
        () = exit.closed() => {
            // An undelete gets time to end by itself, because killing it can leave behind an empty file that
            // belongs to root.
            let grace = if is_undelete { UNDELETE_STOP_TIMEOUT } else { Duration::ZERO };
            if timeout(grace, child.wait()).await.is_err() {
                let _ = child.start_kill();
            }
            child.wait().await
        }
    };

    let code = status.ok().and_then(|status| u8::try_from(status.code()?).ok());
    if is_undelete {
        tracing::info!(
            event = "user_undelete_ended",
            uid = slot.uid(),
            exit_code = code,
            "a user's undelete has ended"
        );
    }
    drop(slot);
    let _ = exit.send(code);
}

/// Copies both streams to the client until they end.
async fn forward(
    mut stdout: impl AsyncRead + Unpin,
    mut stderr: impl AsyncRead + Unpin,
    client: &mut Client,
    mut write_wait_left: Duration,
) -> Result<(), Refusal> {
    let mut output = Vec::with_capacity(MAX_FRAME_BYTES);
    let mut diagnostics = Vec::with_capacity(MAX_FRAME_BYTES);
    let mut is_stdout_open = true;
    let mut is_stderr_open = true;
    while is_stdout_open || is_stderr_open {
        // Read standard error first, because a warning usually comes before the output to which it refers.
        tokio::select! {
            biased;
            () = client.disconnected() => return Err(failed("the client has disconnected")),
            read = stderr.read_buf(&mut diagnostics), if is_stderr_open => {
                is_stderr_open = read.map_err(failed)? > 0;
            }
            read = stdout.read_buf(&mut output), if is_stdout_open => {
                is_stdout_open = read.map_err(failed)? > 0;
            }
        }

        let started = Instant::now();
        for (frame_type, bytes) in
            [(FrameType::Diagnostics, &mut diagnostics), (FrameType::Output, &mut output)]
        {
            let sent = timeout(write_wait_left, client.send(frame_type, bytes)).await;
            sent.map_err(|_| RefusalKind::LimitReached.because("your ctool read the output too slowly"))??;
            bytes.clear();
        }
        write_wait_left = write_wait_left.saturating_sub(started.elapsed());
    }
    Ok(())
}
