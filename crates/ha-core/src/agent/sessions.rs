//! Manager connections: the handshake, epoch registration and heartbeats.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::ids::LinkId;
use coordinatool_ha_model::protocol;
use coordinatool_ha_model::protocol::{
    Action, FromAgent, Hello, OLDEST_VERSION, RUNS_TASKS, Rejected, ToAgent, VERSION, Welcome,
};

use super::event::{Effect, IntentRecord};
use super::machine::{AfterStore, Agent, Seal};

/// The state of one manager connection.
#[derive(Debug, Default)]
pub(super) struct Session {
    hello: Option<Hello>,
    /// The connection's epoch registration is being stored.
    sealing: bool,
    pub(super) sealed: bool,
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
        self.out.push(Effect::Close { link });
    }

    pub(super) fn send(&mut self, link: LinkId, mut message: FromAgent) {
        // An older manager cannot parse messages about tasks that a newer manager requested, so leave them
        // out.
        let hello = self.sessions.get(&link).and_then(|session| session.hello.as_ref());
        if hello.is_some_and(|hello| hello.version < RUNS_TASKS) {
            let is_task = |action| matches!(action, Action::Query | Action::Change);
            match &mut message {
                FromAgent::Finished(finished) if is_task(finished.action) => return,
                FromAgent::Sealed { unfinished, .. } => unfinished.retain(|left| !is_task(left.action)),
                _ => {}
            }
        }
        self.out.push(Effect::Send { link, message });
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
            ToAgent::Seal(seal) => self.handle_seal_request(link, &seal, None),
            ToAgent::SealWithBatch { seal, batch } => self.handle_seal_request(link, &seal, batch),
            ToAgent::Acknowledge { number } => self.acknowledged(now, link, number),
            ToAgent::Order(order) => self.handle_order(now, link, order),
            ToAgent::Abandon { order } if self.active_link == Some(link) => self.abandon(order),
            ToAgent::Forget { orders } if self.active_link == Some(link) => self.forget(&orders),
            ToAgent::Leave => self.released(link),
            ToAgent::Abandon { .. } | ToAgent::Forget { .. } => {}
        }
    }

    fn handle_hello(&mut self, link: LinkId, hello: Hello) {
        if hello.version < OLDEST_VERSION {
            return self.reject(link, Rejected::Version { agent: VERSION });
        }
        if hello.host != self.identity.host {
            let host = self.identity.host.clone();
            return self.reject(link, Rejected::Host { host });
        }
        if let Some(seal) = &self.seal
            && seal.cluster != hello.cluster
        {
            let cluster = seal.cluster.clone();
            return self.reject(link, Rejected::Cluster { cluster });
        }
        let welcome = Welcome {
            version: VERSION.min(hello.version),
            program: self.identity.program.clone(),
            host: self.identity.host.clone(),
            boot: self.identity.boot.clone(),
            agent: self.identity.run,
            sealed: self.sealed(),
            obeys: self.seal.as_ref().map(|seal| seal.manager),
            sealed_by: self.seal.as_ref().map(|seal| seal.run),
            batch: self.seal.as_ref().and_then(|seal| seal.batch),
            system_uuid: self.identity.system_uuid.clone(),
            isolation: self.identity.isolation,
            watchdog_ms: self.identity.watchdog_ms,
        };
        if let Some(session) = self.sessions.get_mut(&link) {
            session.hello = Some(hello);
        }
        self.send(link, FromAgent::Welcome(welcome));
    }

    fn handle_seal_request(&mut self, link: LinkId, wanted: &protocol::Seal, batch: Option<u64>) {
        let Some(session) = self.sessions.get_mut(&link) else { return };
        let Some(hello) = &session.hello else { return };
        if session.sealing {
            return;
        }
        let seal = Seal {
            epoch: wanted.epoch,
            manager: hello.manager,
            run: hello.run,
            cluster: hello.cluster.clone(),
            batch,
        };
        if let Err(why) = self.may_seal(&seal, wanted.takeover) {
            return self.reject(link, why);
        }
        if let Some(session) = self.sessions.get_mut(&link) {
            session.sealing = true;
        }
        let Seal { epoch, manager, run, cluster, batch } = seal.clone();
        self.store(
            IntentRecord::Sealed { epoch, manager, run, cluster, batch },
            AfterStore::Seal(link, seal),
        );
    }

    /// Checks whether a manager may register its epoch. A lower epoch is always rejected. The current epoch
    /// is accepted only from the process that registered it. A different manager is accepted only with a
    /// confirmed takeover.
    fn may_seal(&self, wanted: &Seal, takeover: bool) -> Result<(), Rejected> {
        // A registration that is still being stored also counts. Otherwise conflicting registrations could
        // reach the disk.
        let pending = self.pending_stores.iter().rev().find_map(|waiting| match waiting {
            AfterStore::Seal(_, seal) => Some(seal),
            _ => None,
        });
        let Some(seal) = pending.or(self.seal.as_ref()) else { return Ok(()) };
        if seal.cluster != wanted.cluster {
            return Err(Rejected::Cluster { cluster: seal.cluster.clone() });
        }
        if seal.manager != wanted.manager && !takeover {
            return Err(Rejected::Manager { obeys: seal.manager });
        }
        if seal.excludes(wanted.epoch, wanted.run) {
            return Err(Rejected::Epoch { sealed: seal.epoch });
        }
        Ok(())
    }

    pub(super) fn seal_stored(&mut self, now: Now, link: LinkId, seal: Seal, error: Option<&str>) {
        if let Some(session) = self.sessions.get_mut(&link) {
            session.sealing = false;
        }
        if let Some(error) = error {
            return self.reject(link, Rejected::NotStored(error.to_owned()));
        }
        // Another connection may have registered a higher epoch while this record was being written.
        if self.seal.as_ref().is_some_and(|present| present.excludes(seal.epoch, seal.run)) {
            return self.reject(link, Rejected::Epoch { sealed: self.sealed() });
        }
        let epoch = seal.epoch;
        self.seal = Some(seal);
        // From now on, reject all other connections, even if this one has already closed.
        self.active_link = None;
        let others: Vec<LinkId> = self
            .sessions
            .iter()
            .filter(|(other, session)| **other != link && session.sealed)
            .map(|(other, _)| *other)
            .collect();
        for other in others {
            self.close(other);
        }
        let Some(session) = self.sessions.get_mut(&link) else { return };
        session.sealed = true;
        session.next_heartbeat = Some(now.mono);
        let lease = session.hello.as_ref().and_then(|hello| hello.lease_ms);
        self.active_link = Some(link);
        let unfinished = self.unfinished();
        self.send(link, FromAgent::Sealed { epoch, unfinished, started: self.started_resources() });
        self.send_results(link);
        self.announce_departure(link);
        if lease.is_none() {
            self.out.push(Effect::ReleaseWatchdog);
        }
    }

    fn acknowledged(&mut self, now: Now, link: LinkId, number: u64) {
        let sent = self.heartbeats.sent_at(number);
        let watchdog = self.identity.watchdog_ms.is_some();
        let Some(session) = self.sessions.get_mut(&link).filter(|session| session.sealed) else { return };
        let Some(sent) = sent.filter(|sent| *sent <= now.mono) else { return };
        if session.acknowledged.is_some_and(|newer| newer >= sent) {
            return;
        }
        let is_first = session.acknowledged.replace(sent).is_none();
        let lease = session.hello.as_ref().and_then(|hello| hello.lease_ms);
        if let (Some(lease), true) = (lease, watchdog) {
            // The lease counts from when the heartbeat was sent. The manager counts from its acknowledgement,
            // which is later, so the agent's lease always expires first.
            self.out.push(Effect::FeedWatchdogUntil(sent + Duration::from_millis(lease)));
            if is_first && self.seal.as_ref().is_some_and(|seal| seal.batch.is_some()) {
                self.send(link, FromAgent::Armed);
            }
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
            self.out.push(Effect::Send { link: *link, message: FromAgent::Heartbeat { number } });
        }
    }
}
