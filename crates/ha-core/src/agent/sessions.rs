//! Manager connections: the handshake, epoch registration and heartbeats.
//!
//! In messages and records, `Seal` and `Sealed` stand for the registration of an epoch. A *link* is a
//! connection, and a *run* identifies one manager process.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{Epoch, LinkId};
use coordinatool_ha_model::protocol;
use coordinatool_ha_model::protocol::{
    Action, FromAgent, Hello, OLDEST_VERSION, RUNS_TASKS, Rejected, ToAgent, VERSION, Welcome,
};

use super::event::{Effect, IntentRecord};
use super::machine::{AfterStore, Agent, Registration};

/// The state of one manager connection.
#[derive(Debug, Default)]
pub(super) struct Session {
    hello: Option<Hello>,
    /// The connection's epoch registration is being stored.
    is_registering: bool,
    pub(super) is_registered: bool,
    next_heartbeat: Option<Mono>,
    /// The send time of the newest acknowledged heartbeat.
    acknowledged: Option<Mono>,
}

impl Session {
    pub(super) fn next_heartbeat(&self) -> Option<Mono> {
        self.next_heartbeat
    }

    /// Returns the manager's protocol version, or 0 before its `Hello`.
    pub(super) fn version(&self) -> u32 {
        self.hello.as_ref().map_or(0, |hello| hello.version)
    }

    /// Overrides the manager's protocol version.
    #[cfg(test)]
    pub(super) fn set_version(&mut self, version: u32) {
        self.hello.iter_mut().for_each(|hello| hello.version = version);
    }

    /// Returns the time for which each acknowledged heartbeat feeds the watchdog, if the manager uses
    /// self-protection.
    fn lease(&self) -> Option<Duration> {
        self.hello.as_ref()?.lease_ms.map(Duration::from_millis)
    }

    pub(super) fn max_heartbeat_age(&self) -> Duration {
        self.hello.as_ref().map_or(Duration::ZERO, |hello| Duration::from_millis(hello.fresh_ms))
    }
}

impl Agent {
    pub(super) fn connected(&mut self, link: LinkId) {
        self.sessions.insert(link, Session::default());
    }

    pub(super) fn disconnected(&mut self, link: LinkId) {
        self.sessions.remove(&link);
        if self.active_link == Some(link) {
            self.active_link = None;
        }
    }

    /// Closes a connection from the agent's side.
    fn close(&mut self, link: LinkId) {
        self.disconnected(link);
        self.effects.push(Effect::Close { link });
    }

    pub(super) fn send(&mut self, link: LinkId, mut message: FromAgent) {
        // An older manager cannot parse messages about tasks that a newer manager requested, so leave them
        // out.
        let hello = self.sessions.get(&link).and_then(|session| session.hello.as_ref());
        if hello.is_some_and(|hello| hello.version < RUNS_TASKS) {
            match &mut message {
                FromAgent::Finished(finished) if is_task(finished.action) => return,
                FromAgent::Sealed { unfinished, .. } => unfinished.retain(|left| !is_task(left.action)),
                _ => {}
            }
        }
        self.effects.push(Effect::Send { link, message });
    }

    fn reject(&mut self, link: LinkId, why: Rejected) {
        if self.sessions.contains_key(&link) {
            self.send(link, FromAgent::Rejected(why));
            self.close(link);
        }
    }

    pub(super) fn received(&mut self, now: Now, link: LinkId, message: ToAgent) {
        let Some(session) = self.sessions.get_mut(&link) else { return };
        match message {
            ToAgent::Hello(hello) if session.hello.is_none() => self.handle_hello(link, hello),
            // `Hello` must be the first message and must be sent only once.
            ToAgent::Hello(_) => self.close(link),
            _ if session.hello.is_none() => self.close(link),
            ToAgent::Seal(registration) => self.handle_registration(link, &registration, None),
            ToAgent::SealWithBatch { seal: registration, batch } => {
                self.handle_registration(link, &registration, batch)
            }
            ToAgent::Acknowledge { number } => self.acknowledged(now, link, number),
            ToAgent::Order(request) => self.handle_operation_request(now, link, request),
            ToAgent::Abandon { order: operation_id } if self.active_link == Some(link) => {
                self.abandon(operation_id)
            }
            ToAgent::Forget { orders } if self.active_link == Some(link) => self.forget_results(&orders),
            ToAgent::Leave => self.resources_stopped(link),
            ToAgent::Abandon { .. } | ToAgent::Forget { .. } => {}
        }
    }

    fn handle_hello(&mut self, link: LinkId, hello: Hello) {
        if let Err(why) = self.check_hello(&hello) {
            return self.reject(link, why);
        }

        let welcome = self.welcome(VERSION.min(hello.version));
        if let Some(session) = self.sessions.get_mut(&link) {
            session.hello = Some(hello);
        }
        self.send(link, FromAgent::Welcome(welcome));
    }

    /// Checks that the manager uses a supported protocol, and addresses this host in this cluster.
    fn check_hello(&self, hello: &Hello) -> Result<(), Rejected> {
        if hello.version < OLDEST_VERSION {
            return Err(Rejected::Version { agent: VERSION });
        }
        if hello.host != self.identity.host {
            return Err(Rejected::Host { host: self.identity.host.clone() });
        }
        if let Some(registration) = &self.registration
            && registration.cluster != hello.cluster
        {
            return Err(Rejected::Cluster { cluster: registration.cluster.clone() });
        }
        Ok(())
    }

    fn welcome(&self, version: u32) -> Welcome {
        let registration = self.registration.as_ref();
        Welcome {
            version,
            program: self.identity.program.clone(),
            host: self.identity.host.clone(),
            boot: self.identity.boot.clone(),
            agent: self.identity.run,
            sealed: self.registered_epoch(),
            obeys: registration.map(|registration| registration.manager),
            sealed_by: registration.map(|registration| registration.run),
            batch: registration.and_then(|registration| registration.batch),
            system_uuid: self.identity.system_uuid.clone(),
            isolation: self.identity.isolation,
            watchdog_ms: self.identity.watchdog_ms,
        }
    }

    /// Handles a manager's request to register its epoch. This only begins to store the registration, and
    /// `registration_stored` completes it. A rejected request closes the connection. `batch` is the number of
    /// the manager's last batch in etcd, if it uses etcd.
    fn handle_registration(&mut self, link: LinkId, request: &protocol::Seal, batch: Option<u64>) {
        let Some(session) = self.sessions.get(&link) else { return };
        let Some(hello) = &session.hello else { return };
        // Ignore a repeated request. The first one is answered when its record is stored.
        if session.is_registering {
            return;
        }

        let registration = Registration {
            epoch: request.epoch,
            manager: hello.manager,
            run: hello.run,
            cluster: hello.cluster.clone(),
            batch,
        };
        if let Err(why) = self.may_register(&registration, request.takeover) {
            return self.reject(link, why);
        }

        // The registration takes effect only once it is stored. Otherwise a restarted agent would accept an
        // older manager again.
        if let Some(session) = self.sessions.get_mut(&link) {
            session.is_registering = true;
        }
        let Registration { epoch, manager, run, cluster, batch } = registration.clone();
        let record = IntentRecord::Sealed { epoch, manager, run, cluster, batch };
        self.store(record, AfterStore::Registration(link, registration));
    }

    /// Checks whether a manager may register its epoch. A lower epoch is always rejected. The current epoch
    /// is accepted only from the process that registered it. A different manager is accepted only with a
    /// confirmed takeover.
    fn may_register(&self, wanted: &Registration, takeover: bool) -> Result<(), Rejected> {
        // A registration that is still being stored also counts. Otherwise conflicting registrations could
        // reach the disk.
        let pending = self.pending_stores.iter().rev().find_map(|waiting| match waiting {
            AfterStore::Registration(_, registration) => Some(registration),
            _ => None,
        });
        let Some(registration) = pending.or(self.registration.as_ref()) else { return Ok(()) };

        if registration.cluster != wanted.cluster {
            return Err(Rejected::Cluster { cluster: registration.cluster.clone() });
        }
        if registration.manager != wanted.manager && !takeover {
            return Err(Rejected::Manager { obeys: registration.manager });
        }
        if registration.excludes(wanted.epoch, wanted.run) {
            return Err(Rejected::Epoch { sealed: registration.epoch });
        }
        Ok(())
    }

    /// Completes a registration after its record was written. `error` is set if the write has failed. On
    /// success, the other registered connections are closed, and only `link` may send operations.
    pub(super) fn registration_stored(
        &mut self,
        now: Now,
        link: LinkId,
        registration: Registration,
        error: Option<&str>,
    ) {
        if let Some(session) = self.sessions.get_mut(&link) {
            session.is_registering = false;
        }
        if let Some(error) = error {
            return self.reject(link, Rejected::NotStored(error.to_owned()));
        }

        // Another connection may have registered a higher epoch while this record was being written.
        let Registration { epoch, run, .. } = registration;
        if self.registration.as_ref().is_some_and(|current| current.excludes(epoch, run)) {
            return self.reject(link, Rejected::Epoch { sealed: self.registered_epoch() });
        }

        // From now on, reject all other connections, even if this one has already closed.
        self.registration = Some(registration);
        self.active_link = None;
        self.close_registered_links_except(link);

        self.activate_link(now, link, epoch);
    }

    fn close_registered_links_except(&mut self, kept: LinkId) {
        let others: Vec<LinkId> = self
            .sessions
            .iter()
            .filter(|(link, session)| **link != kept && session.is_registered)
            .map(|(link, _)| *link)
            .collect();
        for link in others {
            self.close(link);
        }
    }

    /// Accepts operations from a newly registered connection, and sends it everything that it has missed.
    fn activate_link(&mut self, now: Now, link: LinkId, epoch: Epoch) {
        let Some(session) = self.sessions.get_mut(&link) else { return };
        session.is_registered = true;
        session.next_heartbeat = Some(now.mono);
        let lease = session.lease();
        self.active_link = Some(link);

        let unfinished = self.unfinished();
        self.send(link, FromAgent::Sealed { epoch, unfinished, started: self.started_resources() });
        self.send_results(link);
        self.announce_shutdown(link);

        // A manager that sends no lease never lets the agent feed the watchdog. Disarm the watchdog, or it
        // would reset a healthy host.
        if lease.is_none() {
            self.effects.push(Effect::ReleaseWatchdog);
        }
    }

    fn acknowledged(&mut self, now: Now, link: LinkId, number: u64) {
        let Some(session) = self.sessions.get_mut(&link).filter(|session| session.is_registered) else {
            return;
        };
        let Some(sent) = self.heartbeats.sent_at(number).filter(|sent| *sent <= now.mono) else { return };
        if session.acknowledged.is_some_and(|newer| newer >= sent) {
            return;
        }
        let is_first = session.acknowledged.replace(sent).is_none();

        let Some(lease) = session.lease() else { return };
        if self.identity.watchdog_ms.is_none() {
            return;
        }

        // The agent counts the lease from the time at which it sent the heartbeat. The manager counts from
        // the time at which it acknowledged the heartbeat. That time is later, so the lease always expires on
        // the agent first.
        self.effects.push(Effect::FeedWatchdogUntil(sent + lease));
        if is_first && self.registration.as_ref().is_some_and(|registration| registration.batch.is_some()) {
            self.send(link, FromAgent::Armed);
        }
    }

    /// Sends the heartbeats that are due.
    pub(super) fn send_due_heartbeats(&mut self, now: Now) {
        for (link, session) in &mut self.sessions {
            if session.next_heartbeat.is_none_or(|at| at > now.mono) {
                continue;
            }
            let interval = session.hello.as_ref().map_or(1000, |hello| hello.heartbeat_ms.max(10));
            session.next_heartbeat = Some(now.mono + Duration::from_millis(interval));
            let number = self.heartbeats.send(now.mono);
            self.effects.push(Effect::Send { link: *link, message: FromAgent::Heartbeat { number } });
        }
    }
}

fn is_task(action: Action) -> bool {
    matches!(action, Action::Query | Action::Change)
}
