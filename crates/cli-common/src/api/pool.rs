//! Keeps connections open between queries.
//!
//! Each rule of the policy engine polls the HSM daemon up to ten times a second. A TLS handshake for each query
//! would keep a slow daemon too busy to complete any.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use coordinatool_http_client::Connection;

use super::transport::Transport;

/// Shorter than the 10 s after which a daemon closes an idle connection.
const MAX_IDLE_TIME: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub(super) struct Pool(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    server: Transport,
    connection: Connection,
    last_used: Instant,
}

impl Pool {
    /// The body of the last response may still be arriving.
    pub(super) fn put(&self, server: &Transport, connection: Connection) {
        let entry = Entry { server: server.clone(), connection, last_used: Instant::now() };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(entry);
    }

    /// Returns the idle connection that was used last, so that surplus ones expire. Closes those to other servers.
    pub(super) fn take(&self, server: &Transport) -> Option<Connection> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.server == *server && entry.last_used.elapsed() < MAX_IDLE_TIME);

        let newest = entries.iter().rposition(|entry| entry.connection.is_idle())?;
        Some(entries.remove(newest).connection)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::Method;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{UnixListener, UnixStream};

    use crate::api::Api;

    /// Answers three requests with the number of the connection. The fourth gets `last_words`.
    async fn serve(mut stream: UnixStream, number: u32, last_words: &str) -> std::io::Result<()> {
        let body = format!(r#"{{"success": true, "errors": [], "response": {number}}}"#);
        let success = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        for response in [&success, &success, &success, last_words] {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await?);
            }
            stream.write_all(response.as_bytes()).await?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn queries_share_a_connection_until_it_fails_and_commands_get_their_own() {
        for last_words in ["", "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"] {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join("api");
            let listener = UnixListener::bind(&socket).unwrap();
            tokio::spawn(async move {
                for number in 1..100 {
                    tokio::spawn(serve(listener.accept().await.unwrap().0, number, last_words));
                }
            });

            let api = Api::hsm(Some(socket), None, None);
            let mut connections: Vec<u32> = Vec::new();
            for method in [Method::GET, Method::GET, Method::POST, Method::GET, Method::GET, Method::GET] {
                connections.push(api.request(method, "/", None, Duration::ZERO).await.unwrap());
            }
            assert_eq!(connections, [1, 1, 2, 1, 3, 3], "{last_words:?}");
        }
    }
}
