//! Streams the output of [`crate::hsm_lists`] as an HTTP response body.
//!
//! A listing can have millions of lines, so it is read on demand and never stored. The body ends properly
//! only if the reader process has succeeded. Otherwise the connection is closed without the last chunk, which
//! every HTTP/1.1 client reports as an error.

use std::io;
use std::pin::Pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use clap::ValueEnum;
use hyper::body::{Body, Bytes, Frame};
use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc};
use tokio::time::timeout;

use crate::hsm_lists::{HsmList, is_fsname};
use crate::options::Options;
use crate::reader::{self, ERROR_PREFIX};

/// The start of the paths of all listings.
pub const PATH_PREFIX: &str = "/api/v1/hsm/";
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of chunks that wait for a slow client.
const MAX_QUEUED_CHUNKS: usize = 4;
const MAX_STDERR_BYTES: u64 = 4096;

/// Parses `/api/v1/hsm/FSNAME/LIST`.
pub fn parse_path(path: &str) -> Option<(&str, HsmList)> {
    let (fsname, list) = path.strip_prefix(PATH_PREFIX)?.split_once('/')?;
    let list = HsmList::from_str(list, false).ok()?;
    if is_fsname(fsname) { Some((fsname, list)) } else { None }
}

/// Starts the reader processes for listings, at most one per kind of list at a time.
#[derive(Debug, Clone)]
pub struct HsmStreams {
    options: Arc<Options>,
    /// One lock per [`HsmList`]. It is held until the process has been reaped, so blocked readers never pile
    /// up.
    locks: [Arc<Mutex<()>>; 3],
}

#[derive(Debug)]
enum Chunk {
    Data(Bytes),
    /// The listing is complete.
    End,
    Failed(StreamError),
}

/// The reason why a listing cannot be served to its end.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("an earlier request is still reading the list {}", .0.name())]
    Busy(HsmList),
    #[error("cannot start a reader process: {0}")]
    Start(#[source] io::Error),
    #[error("the reader process has no output pipe")]
    NoPipe,
    #[error("cannot read from the reader process: {0}")]
    Read(#[from] io::Error),
    #[error("Lustre returned no data for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("the client has stopped reading")]
    ClientStalled,
    /// The reader process has failed without a message.
    #[error("the reader process failed: {0}")]
    Exited(ExitStatus),
    /// The reader process has failed with this message.
    #[error("{stderr}")]
    Reported { stderr: String },
}

impl HsmStreams {
    pub fn new(options: &Options) -> Self {
        Self { options: Arc::new(options.clone()), locks: Default::default() }
    }

    /// Starts a listing and waits for its first bytes.
    ///
    /// # Errors
    /// Returns the cause if the listing fails before it has produced any output.
    pub async fn open(&self, fsname: &str, list: HsmList) -> Result<ListingBody, StreamError> {
        let deadline = Duration::from_secs(self.options.deadline);
        let lock = Arc::clone(&self.locks[list as usize]).lock_owned();
        let lock = timeout(deadline, lock).await.map_err(|_| StreamError::Busy(list))?;

        let child = reader::command(&self.options).args(["hsm", "--", fsname, list.name()]).spawn();
        let child = child.map_err(StreamError::Start)?;
        let (sender, mut chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        tokio::spawn(run_reader(child, list, sender, deadline, lock));

        // Until the response has begun, an error can still be reported with a status code.
        match chunks.recv().await {
            Some(Chunk::Failed(error)) => Err(error),
            first => Ok(ListingBody { first, chunks }),
        }
    }
}

/// Sends the output of a reader process, followed by its result. Releases `lock` when the process is gone.
///
/// Kills the process after any error, including a client that has stopped reading.
async fn run_reader(
    mut child: Child,
    list: HsmList,
    sender: mpsc::Sender<Chunk>,
    deadline: Duration,
    lock: OwnedMutexGuard<()>,
) {
    let final_chunk = match forward(&mut child, &sender, deadline).await {
        Ok(()) => Chunk::End,
        Err(error) => {
            tracing::warn!("cannot serve the HSM list {}: {error}", list.name());
            // The process may have exited already.
            let _ = child.start_kill();
            Chunk::Failed(error)
        }
    };

    // If the client does not accept the last chunk in time, the response body ends with an error.
    let _ = sender.send_timeout(final_chunk, deadline).await;
    drop(sender);

    // A process that is blocked in the kernel outlives the kill. Keep the lock until it has exited, so that
    // further requests for the list cannot pile up such processes.
    let _ = child.wait().await;
    drop(lock);
}

/// Sends the output of a reader process. `deadline` limits each pause of the process and of the client.
///
/// Succeeds only if the process exits with the status 0. There is no limit for the total time, and the
/// process is not killed here.
async fn forward(
    child: &mut Child,
    sender: &mpsc::Sender<Chunk>,
    deadline: Duration,
) -> Result<(), StreamError> {
    let (Some(mut stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(StreamError::NoPipe);
    };

    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = unless_stalled(deadline, stdout.read(&mut buffer)).await?;
        if length == 0 {
            break;
        }
        let data = Chunk::Data(Bytes::copy_from_slice(&buffer[..length]));
        sender.send_timeout(data, deadline).await.map_err(|_| StreamError::ClientStalled)?;
    }

    // The output also ends if the process fails, so only its exit status shows that the listing is complete.
    let status = unless_stalled(deadline, child.wait()).await?;
    if status.success() {
        return Ok(());
    }

    let mut message = String::new();
    stderr.take(MAX_STDERR_BYTES).read_to_string(&mut message).await?;
    Err(match message.trim() {
        "" => StreamError::Exited(status),
        message => StreamError::Reported { stderr: message.trim_start_matches(ERROR_PREFIX).to_owned() },
    })
}

async fn unless_stalled<T>(
    deadline: Duration,
    operation: impl Future<Output = io::Result<T>>,
) -> Result<T, StreamError> {
    Ok(timeout(deadline, operation).await.map_err(|_| StreamError::Stalled(deadline))??)
}

/// A response body that fails unless the listing is complete.
#[derive(Debug)]
pub struct ListingBody {
    first: Option<Chunk>,
    chunks: mpsc::Receiver<Chunk>,
}

impl Body for ListingBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let chunk = match self.first.take() {
            Some(first) => Some(first),
            None => ready!(self.chunks.poll_recv(cx)),
        };
        Poll::Ready(match chunk {
            Some(Chunk::Data(bytes)) => Some(Ok(Frame::data(bytes))),
            Some(Chunk::End) => None,
            Some(Chunk::Failed(cause)) => Some(Err(io::Error::other(cause))),
            None => Some(Err(io::Error::other("the listing was interrupted"))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_names_reach_the_reader_process() {
        assert_eq!(parse_path("/api/v1/hsm/my-fs/active_requests"), Some(("my-fs", HsmList::ActiveRequests)));
        for rest in
            ["lus", "lus/", "/actions", "../actions", "lus/actions/x", "ninebytes/actions", "lus/Actions"]
        {
            assert_eq!(parse_path(&format!("{PATH_PREFIX}{rest}")), None, "{rest}");
        }
    }
}
