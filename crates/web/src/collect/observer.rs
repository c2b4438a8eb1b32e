//! Polls the observer on each server at the start of every history slot.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_observer_api::report;
use coordinatool_tls::pki::Endpoint;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::Sender;

use super::connection::is_tls_mismatch;
use super::{Connection, Security, SharedState, logs};
use crate::config::HostPort;
use crate::history::SLOT_SECONDS;
use crate::logs::Update;
use crate::site::{ConnectionState, Server};
use crate::time::now;

/// Limits how many responses are parsed at once. All observers respond at the same time. Without a limit,
/// many threads would parse, and the allocator would keep freed memory for each thread.
static PARSING: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Clone)]
pub(crate) struct Observers {
    pub state: Arc<SharedState>,
    pub tls: Option<Endpoint>,
    pub log_writer: Sender<Update>,
}

impl Observers {
    /// Starts polling a server, unless it is already being polled under its full or short host name.
    pub(crate) fn add(&self, name: &str, address: HostPort) {
        self.state.change(|site| {
            if site.server(name).is_none() {
                let security =
                    self.tls.clone().map_or(Security::None, |tls| Security::Agent(tls, name.to_owned()));
                let connection = Connection::new(address, security);
                tokio::spawn(logs::poll_forever(
                    name.to_owned(),
                    connection.new_to_same_peer(),
                    self.log_writer.clone(),
                ));
                tokio::spawn(poll_forever(name.to_owned(), connection, self.state.clone()));
                site.servers.insert(name.to_owned(), Arc::default());
            }
        });
    }
}

async fn poll_forever(name: String, mut connection: Connection, state: Arc<SharedState>) {
    let mut server = Arc::<Server>::default();
    loop {
        server = Arc::new(match poll_once(&mut connection, name.clone(), server.clone()).await {
            Ok(next) => next,
            Err(error) => Server {
                connection: ConnectionState::Lost(error.to_string()),
                has_tls_mismatch: is_tls_mismatch(&error),
                ..(*server).clone()
            },
        });
        let events = state.change_metrics(|site| site.update_server(&name, server.clone(), now()));
        state.add_events(events);
        tokio::time::sleep(Duration::from_secs(SLOT_SECONDS - now() % SLOT_SECONDS)).await;
    }
}

async fn poll_once(connection: &mut Connection, name: String, before: Arc<Server>) -> io::Result<Server> {
    let response = connection.fetch(report::PATH).await?;
    let received = now();
    let _permit = PARSING.acquire().await;
    let next = tokio::task::spawn_blocking(move || before.next(&name, &response, received)).await?;
    next.map_err(|error| io::Error::other(format!("the response is not valid observer data: {error}")))
}
