//! How other threads talk to the coordinator: what they want is done in its loop, one small piece after another.

use std::rc::Rc;

use coordinatool_base::time::Now;
use coordinatool_hsm_core::{Coordinator, OperatorReply, Order};
use tokio::sync::{mpsc, oneshot};

use super::shell::Shell;

/// Pieces of work that may wait for the loop; whoever has more waits.
const WAITING: usize = 64;

/// The coordinator does not answer any more: the daemon is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the daemon is stopping")]
pub struct Stopping;

type Piece = Box<dyn FnOnce(&Shell) + Send>;

/// The way to the coordinator from another thread. Clones are the same way.
#[derive(Debug, Clone)]
pub struct Loop {
    pieces: mpsc::Sender<Piece>,
}

impl Loop {
    /// Does pieces of work on this thread until nobody can want any more.
    pub(super) fn start(shell: Rc<Shell>) -> Self {
        let (pieces, mut received) = mpsc::channel::<Piece>(WAITING);
        tokio::task::spawn_local(async move {
            while let Some(piece) = received.recv().await {
                piece(&shell);
                // Movers have their turn between two pieces.
                tokio::task::yield_now().await;
            }
        });
        Self { pieces }
    }

    /// Does a small piece of work in the loop.
    ///
    /// # Errors
    /// When the daemon is stopping; so for all of these.
    pub async fn with<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Shell) -> R + Send + 'static,
    ) -> Result<R, Stopping> {
        let (send, result) = oneshot::channel();
        let piece: Piece = Box::new(move |shell| drop(send.send(work(shell))));
        self.pieces.send(piece).await.map_err(|_| Stopping)?;
        result.await.map_err(|_| Stopping)
    }

    /// Looks at the coordinator.
    ///
    /// # Errors
    /// See [`Loop::with`].
    pub async fn look<R: Send + 'static>(
        &self,
        look: impl FnOnce(&Coordinator, Now) -> R + Send + 'static,
    ) -> Result<R, Stopping> {
        self.with(|shell| shell.look(look)).await
    }

    /// Has something done; the answer comes when it is durable.
    ///
    /// # Errors
    /// See [`Loop::with`].
    pub async fn order(&self, who: String, order: Order) -> Result<OperatorReply, Stopping> {
        let reply = self.with(move |shell| shell.operator(who, order)).await?;
        reply.await.map_err(|_| Stopping)
    }
}
