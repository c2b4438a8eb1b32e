//! Gives other threads access to the coordinator. They send short closures, which the main loop runs one at a
//! time.

use std::rc::Rc;

use coordinatool_base::time::Now;
use coordinatool_hsm_core::{Coordinator, OperatorCommand, OperatorReply};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::shell::Shell;

/// Maximum number of queued closures. Further senders wait.
const MAX_QUEUED_CALLS: usize = 64;

/// The coordinator is unavailable because the daemon is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the daemon is stopping")]
pub struct Stopping;

type Call = Box<dyn FnOnce(&Shell) + Send>;

/// A cloneable handle to the coordinator for use on other threads.
#[derive(Debug, Clone)]
pub struct CoreHandle {
    calls: mpsc::Sender<Call>,
}

/// The receiving end of a [`CoreHandle`]. The current term runs the closures that other threads send through
/// the handle.
#[derive(Debug, Clone)]
pub(crate) struct QueuedCalls(Rc<Mutex<mpsc::Receiver<Call>>>);

impl QueuedCalls {
    /// Runs the closures until all handles are dropped.
    pub(crate) async fn run(self, shell: Rc<Shell>) {
        let mut received = self.0.lock().await;
        while let Some(call) = received.recv().await {
            call(&shell);
            // Let mover connections run between two closures.
            tokio::task::yield_now().await;
        }
    }

    /// Drops the next closure, so that its sender gets [`Stopping`]. A standby has no coordinator to run it
    /// on.
    pub(crate) async fn reject(&self) {
        if self.0.lock().await.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

impl CoreHandle {
    pub(crate) fn new() -> (Self, QueuedCalls) {
        let (calls, received) = mpsc::channel(MAX_QUEUED_CALLS);
        (Self { calls }, QueuedCalls(Rc::new(Mutex::new(received))))
    }

    /// Runs a short closure in the main loop and returns its result.
    ///
    /// # Errors
    /// Fails if the daemon is stopping.
    pub async fn with<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Shell) -> R + Send + 'static,
    ) -> Result<R, Stopping> {
        let (send, result) = oneshot::channel();
        let call: Call = Box::new(move |shell| drop(send.send(work(shell))));
        self.calls.send(call).await.map_err(|_| Stopping)?;
        result.await.map_err(|_| Stopping)
    }

    /// Runs a read-only query on the coordinator.
    ///
    /// # Errors
    /// See [`CoreHandle::with`].
    pub async fn query<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Coordinator, Now) -> R + Send + 'static,
    ) -> Result<R, Stopping> {
        self.with(|shell| shell.query(query)).await
    }

    /// Executes an operator command and returns the reply once the command's effects are durable.
    ///
    /// # Errors
    /// See [`CoreHandle::with`].
    pub async fn execute(&self, who: String, command: OperatorCommand) -> Result<OperatorReply, Stopping> {
        let reply = self.with(move |shell| shell.operator(who, command)).await?;
        reply.await.map_err(|_| Stopping)
    }
}
