//! Performs the I/O for the protocol's state machine, [`Shim`].

use std::ops::ControlFlow;
use std::os::fd::BorrowedFd;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::report::MoverReport;
use coordinatool_hsm_protocol::shim::{Effect, Event, Level, Shim};
use coordinatool_mover_link::{Connection, ConnectionError, Servers, net};
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::NOTICE;

const READ_BUFFER_BYTES: usize = 64 << 10;

pub(super) struct CoordinatorLink {
    pub shim: Shim,
    /// Whether the mover is shutting down. Warnings are then logged at the level `info`, because the mover
    /// reconnects on purpose during its shutdown.
    pub is_stopping: bool,
    servers: Servers,
    connection: Option<Connection>,
    clock: Clock,
    effects: Vec<Effect>,
    buffer: Vec<u8>,
    /// The latest report, and the connection that carried it.
    reported: Option<(u64, MoverReport)>,
}

impl CoordinatorLink {
    pub(super) fn new(shim: Shim, servers: Servers, clock: Clock) -> Self {
        let buffer = vec![0; READ_BUFFER_BYTES];
        Self {
            shim,
            is_stopping: false,
            servers,
            connection: None,
            clock,
            effects: Vec::new(),
            buffer,
            reported: None,
        }
    }

    pub(super) fn feed(&mut self, event: Event<'_>) {
        self.shim.handle(self.clock.now().mono, event, &mut self.effects);
    }

    /// Returns whether a report is needed now: either the current connection has not carried one yet, or
    /// deferred restores wait to be reported.
    pub(super) fn needs_report(&self) -> bool {
        let is_first = self.reported.as_ref().map(|(conn, _)| *conn) != self.shim.conn();
        self.shim.is_ready() && (is_first || self.shim.has_deferrals_to_send())
    }

    /// Sends a report to the coordinator, unless it only repeats the last one. A report with an unavailable
    /// destination is always sent, because the reply may permit the mover to mark an empty destination as an
    /// archive.
    pub(super) fn report(&mut self, report: MoverReport) {
        let wants_reply = !report.unavailable.is_empty();
        // Always send a report with deferred restores, even if it equals the last report. The same restore
        // can be deferred twice in a row.
        let has_deferrals = !report.cold_restores.is_empty();
        let effect = self.shim.report(&report);
        let ready_conn = if self.shim.is_ready() { self.shim.conn() } else { None };
        let reported = ready_conn.map(|conn| (conn, report));
        if wants_reply || has_deferrals || reported != self.reported {
            self.effects.extend(effect);
            self.reported = reported;
        }
    }

    /// Reads and writes without blocking, except for name lookups. Returns the requests that the coordinator
    /// has taken away.
    pub(super) fn exchange(&mut self) -> Vec<RequestKey> {
        if let Some(connection) = &mut self.connection {
            let result = connection.receive(&mut self.buffer, |event| {
                self.shim.handle(self.clock.now().mono, event, &mut self.effects);
                ControlFlow::Continue(())
            });
            self.disconnect_on_error(result.map(drop));
        }

        // An effect can feed further events, which add effects.
        self.feed(Event::Tick);
        let mut revoked = Vec::new();
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                self.apply(effect, &mut revoked);
            }
        }

        let result = self.connection.as_mut().map_or(Ok(()), Connection::send_queued);
        self.disconnect_on_error(result);
        revoked
    }

    /// Waits until [`Self::exchange`] has work, `wake` is readable, or `deadline` has passed.
    pub(super) fn wait(&mut self, wake: BorrowedFd<'_>, deadline: Mono) {
        // Lets the state machine request more work.
        self.feed(Event::Tick);
        if self.effects.is_empty() {
            let deadline = self.shim.next_deadline().map_or(deadline, |own| own.min(deadline));
            net::wait(self.connection.as_ref(), wake, deadline.since(self.clock.now().mono));
        }
    }

    fn apply(&mut self, effect: Effect, revoked: &mut Vec<RequestKey>) {
        match effect {
            Effect::Resolve => {
                let servers = self.servers.resolve();
                self.feed(Event::Resolved { servers });
            }
            Effect::Connect { conn, server } => match self.servers.start_connection(conn, server) {
                Ok(connection) => self.connection = Some(connection),
                Err(error) => self.feed(Event::Disconnected { conn, reason: &error.to_string() }),
            },
            Effect::Send { conn, bytes } => {
                if let Some(connection) = self.connection.as_mut().filter(|current| current.conn == conn) {
                    connection.send(&bytes);
                }
            }
            Effect::Close { conn } => self.close(conn),
            Effect::Refused { key } => revoked.push(key),
            Effect::Log { level: Level::Warn, text } if self.is_stopping => log(Level::Info, &text),
            Effect::Log { level, text } => log(level, &text),
            // Only the preload library needs these effects. This mover starts a new attempt for each
            // dispatch, and has turned `begin_timeout` off.
            Effect::Revived { .. } | Effect::Probe { .. } | Effect::EndAtLustre { .. } => {}
        }
    }

    fn disconnect_on_error(&mut self, result: Result<(), ConnectionError>) {
        if let (Err(error), Some(&Connection { conn, .. })) = (result, self.connection.as_ref()) {
            self.close(conn);
            self.feed(Event::Disconnected { conn, reason: &error.to_string() });
        }
    }

    fn close(&mut self, conn: u64) {
        if let Some(mut connection) = self.connection.take_if(|current| current.conn == conn) {
            connection.notify_close();
            net::close(connection.fd);
        }
    }
}

impl Drop for CoordinatorLink {
    fn drop(&mut self) {
        if let Some(conn) = self.shim.conn() {
            self.close(conn);
        }
    }
}

pub(super) fn log(level: Level, text: &str) {
    // The text can contain data from the network.
    let text = text.replace(char::is_control, " ");
    match level {
        Level::Error => tracing::error!("{text}"),
        Level::Warn => tracing::warn!("{text}"),
        Level::Normal => tracing::info!(target: NOTICE, "{text}"),
        Level::Info => tracing::info!("{text}"),
        Level::Debug => tracing::debug!("{text}"),
    }
}
