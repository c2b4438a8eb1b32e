//! Asks the observer of each server, at the beginning of each slot of the history.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_tls::pki::Endpoint;

use super::{Connection, Security, State};
use crate::config::HostPort;
use crate::history::SLOT;
use crate::site::{Contact, Server};
use crate::time::now;

#[derive(Debug, Clone)]
pub struct Observers {
    pub state: Arc<State>,
    pub tls: Option<Endpoint>,
}

impl Observers {
    /// Begins to ask a server, unless it is asked already, be it under its full or its short name.
    pub fn add(&self, name: &str, address: HostPort) {
        self.state.change(|site| {
            if site.server(name).is_none() {
                let security =
                    self.tls.clone().map_or(Security::None, |tls| Security::Agent(tls, name.to_owned()));
                tokio::spawn(follow(name.to_owned(), Connection::new(address, security), self.state.clone()));
                site.servers.insert(name.to_owned(), Arc::default());
            }
        });
    }
}

async fn follow(name: String, mut connection: Connection, state: Arc<State>) {
    let mut server = Arc::<Server>::default();
    loop {
        let lost =
            |error: io::Error| Server { contact: Contact::Lost(error.to_string()), ..(*server).clone() };
        server = ask(&mut connection, name.clone(), server.clone()).await.unwrap_or_else(lost).into();
        state.tell(state.change_figures(|site| site.update_server(&name, server.clone(), now())));
        tokio::time::sleep(Duration::from_secs(SLOT - now() % SLOT)).await;
    }
}

async fn ask(connection: &mut Connection, name: String, before: Arc<Server>) -> io::Result<Server> {
    let answer = connection.fetch("/api/v1/observer").await?;
    let next = tokio::task::spawn_blocking(move || before.next(&name, &answer, now())).await?;
    next.map_err(|error| io::Error::other(format!("not the answer of an observer: {error}")))
}
