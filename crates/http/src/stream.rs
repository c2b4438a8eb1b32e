//! Server-sent event streams for both APIs. The number of followers (subscribed clients) and the queue of
//! each follower are bounded.

use std::sync::Arc;

use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use serde::Serialize;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::envelope::Problem;

/// The maximum number of concurrent streams. It leaves connection slots free for ordinary requests.
const MAX_FOLLOWERS: usize = 64;
/// The maximum number of events queued for one follower.
const EVENT_QUEUE_LEN: usize = 64;

/// Limits the number of open event streams.
#[derive(Debug, Clone)]
pub struct Followers(Arc<Semaphore>);

impl Default for Followers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_FOLLOWERS)))
    }
}

/// The sending side of one client's event stream.
#[derive(Debug)]
pub struct Follower(mpsc::Sender<Result<Event, !>>);

impl Follower {
    /// Sends an event, waiting while the client's queue is full. Returns false if the client has
    /// disconnected.
    pub async fn send_event(&self, data: &impl Serialize) -> bool {
        // Skip an event that cannot be serialized. This does not happen with this project's event types.
        let Ok(event) = Event::default().json_data(data) else { return true };
        self.0.send(Ok(event)).await.is_ok()
    }

    /// Waits until the client disconnects.
    pub async fn disconnected(&self) {
        self.0.closed().await;
    }
}

impl Followers {
    /// Responds with an event stream. The task `produce` sends the events, until the task returns or the
    /// client disconnects. If a client stops reading, the server's usual write timeout disconnects it.
    pub fn answer<F>(&self, produce: impl FnOnce(Follower) -> F) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else {
            let error = format!("too many event streams: {MAX_FOLLOWERS} are already open");
            return Problem::new(ErrorKind::TooManyStreams, error).into_response();
        };
        let (sender, receiver) = mpsc::channel(EVENT_QUEUE_LEN);
        let producer = produce(Follower(sender));
        tokio::spawn(async move {
            producer.await;
            drop(permit);
        });
        Sse::new(ReceiverStream::new(receiver)).keep_alive(KeepAlive::default()).into_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    #[tokio::test]
    async fn stream_slots_are_limited_and_released() {
        let followers = Followers::default();
        let follow = || followers.answer(|follower| async move { follower.disconnected().await });
        let mut answers: Vec<Response> = (0..MAX_FOLLOWERS).map(|_| follow()).collect();
        assert!(answers.iter().all(|answer| answer.status() == StatusCode::OK));
        assert_eq!(follow().status(), StatusCode::SERVICE_UNAVAILABLE);
        answers.pop();
        while followers.0.available_permits() == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(follow().status(), StatusCode::OK);
    }
}
