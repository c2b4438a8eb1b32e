//! Streams the output of [`crate::hsm_lists`] as an HTTP response body.
//!
//! A listing can have millions of lines, so it is read on demand and never stored. The body ends properly only if the
//! reader process has succeeded. Otherwise the connection is closed without the last chunk, which every HTTP/1.1 client
//! reports as an error.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use clap::ValueEnum;
use hyper::body::{Body, Bytes, Frame};
use tokio::io::AsyncReadExt;
use tokio::process::Child;
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use crate::hsm_lists::{HsmList, is_fsname};
use crate::options::Options;
use crate::reader;

/// The start of the paths of all listings.
pub const PATH_PREFIX: &str = "/api/v1/hsm/";
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of chunks that wait for a slow client.
const MAX_QUEUED_CHUNKS: usize = 4;
const MAX_STDERR_BYTES: u64 = 4096;

/// Parses `/api/v1/hsm/FSNAME/LIST`.
pub fn parse_path(path: &str) -> Option<(&str, HsmList)> {
    let (fsname, list) = path.strip_prefix(PATH_PREFIX)?.split_once('/')?;
    is_fsname(fsname).then_some((fsname, HsmList::from_str(list, false).ok()?))
}

/// Starts the reader processes for listings, at most one per kind of list at a time.
#[derive(Debug, Clone)]
pub struct HsmStreams {
    options: Arc<Options>,
    /// One lock per [`HsmList`]. It is held until the process has been reaped, so blocked readers never pile up.
    turns: [Arc<Mutex<()>>; 3],
}

#[derive(Debug)]
enum Chunk {
    Data(Bytes),
    /// The listing is complete.
    End,
    Failed(String),
}

impl HsmStreams {
    pub fn new(options: &Options) -> Self {
        Self { options: Arc::new(options.clone()), turns: Default::default() }
    }

    /// Starts a listing and waits for its first bytes.
    ///
    /// # Errors
    /// Returns the cause if the listing fails before it has produced any output.
    pub async fn open(&self, fsname: &str, list: HsmList) -> Result<ListingBody, String> {
        let deadline = Duration::from_secs(self.options.deadline);
        let name = list.name();
        let turn = timeout(deadline, Arc::clone(&self.turns[list as usize]).lock_owned()).await;
        let turn = turn.map_err(|_| format!("an earlier reading of the list {name} has not finished"))?;
        let child = reader::command(&self.options).args(["hsm", "--", fsname, name]).spawn();
        let mut child = child.map_err(|error| format!("cannot start a reader process: {error}"))?;
        let (sender, mut chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        tokio::spawn(async move {
            let last = match forward(&mut child, &sender, deadline).await {
                Ok(()) => Chunk::End,
                Err(cause) => {
                    tracing::warn!("cannot serve the HSM list {name}: {cause}");
                    // The process may have exited already.
                    let _ = child.start_kill();
                    Chunk::Failed(cause)
                }
            };
            // If the client does not accept the last chunk, its body fails.
            let _ = sender.send_timeout(last, deadline).await;
            drop(sender);
            let _ = child.wait().await;
            drop(turn);
        });
        match chunks.recv().await {
            Some(Chunk::Failed(cause)) => Err(cause),
            first => Ok(ListingBody { first, chunks }),
        }
    }
}

/// Sends the output of a reader process. `deadline` limits each pause of the process and of the client.
async fn forward(child: &mut Child, sender: &mpsc::Sender<Chunk>, deadline: Duration) -> Result<(), String> {
    let (Some(mut stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
        return Err("the reader process has no output pipe".to_owned());
    };
    let stalled = |_| format!("Lustre returned no data for {} s", deadline.as_secs());
    let failed = |error: io::Error| format!("cannot read from the reader process: {error}");
    let mut buffer = vec![0; CHUNK_BYTES];
    while let length @ 1.. =
        timeout(deadline, stdout.read(&mut buffer)).await.map_err(stalled)?.map_err(failed)?
    {
        let data = Chunk::Data(Bytes::copy_from_slice(&buffer[..length]));
        sender.send_timeout(data, deadline).await.map_err(|_| "the client has stopped reading")?;
    }
    let status = timeout(deadline, child.wait()).await.map_err(stalled)?.map_err(failed)?;
    if status.success() {
        return Ok(());
    }
    let mut message = String::new();
    stderr.take(MAX_STDERR_BYTES).read_to_string(&mut message).await.map_err(failed)?;
    Err(match message.trim() {
        "" => format!("the reader process failed: {status}"),
        message => message.trim_start_matches("coordinatool-observer: ").to_owned(),
    })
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
