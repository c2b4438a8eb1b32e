//! The movers: the shipped state machine of the library, and a copytool whose copies always succeed.

use std::collections::BTreeMap;

use coordinatool_base::error::Context;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::message::{Features, Message};
use coordinatool_hsm_protocol::shim::{Effect, Event, MoverCompletion, Shim, ShimConfig};
use coordinatool_hsm_protocol::wire::{Decoder, Limits, parse_message};
use coordinatool_sim_common::network::LinkId;
use coordinatool_sim_common::violation::GeneralCheck;
use libc::ENOENT;
use lustre_sim::mdt::{Answer, Call, NewFile};
use lustreapi_sys::hal::ActionList;

use super::Check;
use super::duplicates::Dispatch;
use super::lustre::MOVERS;
use super::redis::Queue;
use super::scenario::{FSNAME, MILLI, Scenario};
use super::world::{Step, Task, TermId, World};
use crate::hsm::{end_of, native_report, start_of};

pub struct Mover {
    pub shim: Shim,
    /// Incremented at each restart.
    pub incarnation: u64,
    /// The host of a mover with the C library.
    only_host: Option<usize>,
    /// The mover's number for its connection, and the link.
    pub connection: Option<(u64, LinkId)>,
    /// For each node, the end of the partition between it and this mover.
    pub cut_until: Vec<u64>,
    attempts: BTreeMap<RequestKey, Attempt>,
    last_attempt: u64,
    /// The ARCHIVEs and REMOVEs of a copytool with our library, each with the time of its write to the archive.
    /// Neither a revocation nor an expired lease prevents that write.
    writes: Vec<(Dispatch, u64)>,
    /// The term that sent the latest data.
    sender: Option<TermId>,
    decoder: Decoder,
}

/// One thread of the copytool.
struct Attempt {
    number: u64,
    item: ActionItem,
    dispatch: Dispatch,
}

pub fn mover_id(mover: usize) -> String {
    format!("mover{mover}")
}

fn new_shim(mover: usize) -> Shim {
    let mut shim = Shim::new(ShimConfig {
        client_id: mover_id(mover),
        fsname: FSNAME.to_owned(),
        max_archive: Some(2),
        max_restore: Some(2),
        max_remove: Some(2),
        ..ShimConfig::default()
    });
    shim.set_eager();
    shim
}

impl Mover {
    pub fn new(mover: usize, scenario: &Scenario) -> Self {
        Self {
            shim: new_shim(mover),
            incarnation: 0,
            only_host: scenario.movers[mover],
            connection: None,
            cut_until: vec![0; scenario.daemons],
            attempts: BTreeMap::new(),
            last_attempt: 0,
            writes: Vec::new(),
            sender: None,
            decoder: Decoder::new(Limits::default()),
        }
    }

    pub fn link(&self) -> Option<LinkId> {
        self.connection.filter(|(conn, _)| self.shim.conn() == Some(*conn)).map(|(_, link)| link)
    }

    /// Returns whether the mover is connected and has no work.
    pub fn is_idle(&self) -> bool {
        self.shim.is_ready() && self.attempts.is_empty() && self.shim.unacknowledged() == 0
    }

    fn has_lease(&self, now: u64) -> bool {
        self.shim.lease_until().is_none_or(|until| until.0 > now)
    }

    /// Returns the attempts that the library allows to continue.
    fn running(&self, now: u64) -> impl Iterator<Item = &Attempt> {
        self.attempts.values().filter(move |_| self.has_lease(now))
    }
}

impl World {
    pub fn restart_mover(&mut self, mover: usize) {
        self.close_connection(mover);
        self.checker.mover_restarted(mover);
        let state = &mut self.movers[mover];
        state.incarnation += 1;
        state.shim = new_shim(mover);
        state.attempts.clear();
        state.writes.clear();
    }

    fn close_connection(&mut self, mover: usize) {
        if let Some((_, id)) = self.movers[mover].connection.take()
            && let Some(link) = self.links.get_mut(&id)
        {
            link.closed_by_mover = true;
            self.schedule_delivery(id);
        }
    }

    /// Passes data from a term, or from a standby, to a mover.
    pub fn receive(&mut self, mover: usize, conn: u64, sender: Option<TermId>, bytes: &[u8]) -> Step {
        let state = &mut self.movers[mover];
        let was_ready = state.shim.is_ready();
        state.sender = sender;
        self.hash(bytes.len() as u64);
        self.shim(mover, Event::Received { conn, bytes })?;
        let state = &self.movers[mover];
        if was_ready {
            return Ok(());
        }
        let Some(term) = sender else { return Ok(()) };
        if state.shim.is_ready() {
            self.note(format_args!("mover{mover}: works for term {}", term.0));
            let earlier = state.attempts.values().filter(|attempt| attempt.dispatch.term != term);
            self.report.claims += earlier.count() as u64;
            self.checker.mover_accepted(mover, term)?;
            self.check_running(mover)?;
            if self.scenario.has_native_movers
                && let Some(report) = self.movers[mover].shim.report(&native_report())
            {
                self.shim_effect(mover, report)?;
            }
        } else {
            self.report.rejected_epochs += u64::from(self.checker.is_outdated_for(mover, term));
        }
        Ok(())
    }

    /// Passes an event to a mover's state machine and executes the effects.
    pub fn shim(&mut self, mover: usize, event: Event<'_>) -> Step {
        self.return_expired_removes(mover)?;

        let mut effects = Vec::new();
        self.movers[mover].shim.handle(Mono(self.now), event, &mut effects);
        for effect in effects {
            self.shim_effect(mover, effect)?;
        }
        while let Some(list) = self.movers[mover].shim.take_list(Mono(self.now)) {
            let list = ActionList::parse(&list).context("invalid action list")?;
            for item in list.items.iter().filter_map(|item| ActionItem::from_list(&list, item)) {
                self.begin(mover, item)?;
            }
            self.shim(mover, Event::WorkWanted)?;
        }
        Ok(())
    }

    /// `coordinatool-mover` gives its REMOVEs back as soon as its lease has expired, so that it does not claim them
    /// from the next daemon (`stop_requests_if_lease_expired`).
    fn return_expired_removes(&mut self, mover: usize) -> Step {
        let state = &mut self.movers[mover];
        if !self.scenario.has_native_movers || state.has_lease(self.now) {
            return Ok(());
        }

        let removes = state.attempts.values().filter(|attempt| attempt.item.action == Action::Remove);
        let keys: Vec<RequestKey> = removes.map(|attempt| attempt.item.key()).collect();
        state.attempts.retain(|key, _| !keys.contains(key));
        for key in keys {
            self.report.abandoned += 1;
            self.shim(mover, Event::Abandoned { key })?;
        }
        Ok(())
    }

    fn shim_effect(&mut self, mover: usize, effect: Effect) -> Step {
        let state = &mut self.movers[mover];
        match effect {
            Effect::Resolve => {
                let servers = if state.only_host.is_some() { 1 } else { self.nodes.len() };
                return self.shim(mover, Event::Resolved { servers });
            }
            Effect::Connect { conn, server } => {
                let host = state.only_host.unwrap_or(server);
                let task = Task::Connect { mover, incarnation: state.incarnation, conn, host };
                let delay = self.rng.between(MILLI, 20 * MILLI);
                self.after(delay, task);
            }
            Effect::Send { bytes, .. } => return self.send_to_daemon(mover, &bytes),
            Effect::Close { .. } => self.close_connection(mover),
            Effect::Refused { key } => drop(state.attempts.remove(&key)),
            Effect::Log { text, .. } => self.note(format_args!("mover{mover}: {text}")),
            Effect::Revived { .. } => {}
            Effect::Probe { .. } | Effect::EndAtLustre { .. } => {
                return Err(GeneralCheck::NoUnexpectedError
                    .violated(format!("mover{mover} treats a request as never begun: {effect:?}")));
            }
        }
        Ok(())
    }

    fn send_to_daemon(&mut self, mover: usize, bytes: &[u8]) -> Step {
        let state = &mut self.movers[mover];
        let Some((id, link)) = state.connection.and_then(|(_, id)| Some((id, self.links.get_mut(&id)?)))
        else {
            return Ok(());
        };
        state.decoder.push(bytes);
        while let Some(object) = state.decoder.next_object()? {
            let mut message = parse_message(object)?;
            if let (Message::Ehlo(ehlo), Some(_)) = (&mut message, state.only_host) {
                // The C library announces no features, so it gets neither a lease nor an epoch.
                ehlo.features = Features::default();
            }
            link.to_daemon.push_back(message);
        }
        self.schedule_delivery(id);
        Ok(())
    }

    fn begin(&mut self, mover: usize, item: ActionItem) -> Step {
        let key = item.key();
        self.note(format_args!("mover{mover}: receives {} {key}", item.action));
        self.hash(key.cookie);
        if !self.movers[mover].has_lease(self.now) {
            self.report.abandoned += 1;
            return self.shim(mover, Event::Abandoned { key });
        }
        let dispatch = self.checker.received(mover, self.movers[mover].sender, key)?;
        if item.action == Action::Remove {
            self.checker.check_not_completed(&dispatch, &mut self.report)?;
        }
        if item.action != Action::Restore {
            self.check_only_writer(&dispatch)?;
        }

        let has_our_library = self.movers[mover].only_host.is_none();
        if item.action == Action::Remove && has_our_library {
            let status = self.movers_file(item.fid).prevent_release();
            if status != 0 {
                // The MDT may have completed the request already.
                let _ = self.call(MOVERS, Call::CopyEnd(end_of(&item, item.fid, status, 0)));
                let completion =
                    MoverCompletion { key, dfid: item.dfid, status, unheard: false, cancel: false };
                return self.shim(mover, Event::Ended(completion));
            }
        }

        let duration = self.rng.below(self.scenario.longest_copy);
        let state = &mut self.movers[mover];
        if item.action != Action::Restore && has_our_library && !self.scenario.has_native_movers {
            state.writes.retain(|(_, at)| *at > self.now);
            state.writes.push((dispatch, self.now + duration));
        }
        state.last_attempt += 1;
        let attempt = state.last_attempt;
        state.attempts.insert(key, Attempt { number: attempt, item, dispatch });
        self.after(duration, Task::Copied { mover, key, attempt });
        self.check_running(mover)?;
        self.shim(mover, Event::Begun { key })
    }

    /// Checks that no copytool can still overwrite or remove the copy of a file whose ARCHIVE or REMOVE begins.
    fn check_only_writer(&self, dispatch: &Dispatch) -> Step {
        let writes = self.movers.iter().flat_map(|mover| &mover.writes);
        for (other, _) in writes.filter(|(_, at)| *at > self.now) {
            Check::OneWriterPerFile.reached();
            if other.key.fid == dispatch.key.fid {
                self.checker.writes_twice(other, dispatch)?;
            }
        }
        Ok(())
    }

    /// Checks whether another mover runs one of this mover's requests.
    fn check_running(&mut self, mover: usize) -> Step {
        let others = self.movers.iter().enumerate().filter(|(other, _)| *other != mover);
        for other in others.flat_map(|(_, other)| other.running(self.now)) {
            Check::OneMoverPerRequest.reached();
            let is_same = |own: &&Attempt| own.dispatch.key == other.dispatch.key;
            if let Some(own) = self.movers[mover].running(self.now).find(is_same) {
                self.checker.runs_twice(
                    Check::OneMoverPerRequest,
                    &own.dispatch,
                    &other.dispatch,
                    &mut self.report,
                )?;
            }
        }
        Ok(())
    }

    /// Completes an attempt at the MDT, if the mover still has its lease.
    pub fn copied(&mut self, mover: usize, key: RequestKey, number: u64) -> Step {
        let state = &mut self.movers[mover];
        if state.attempts.get(&key).is_none_or(|attempt| attempt.number != number) {
            return Ok(());
        }
        let Some(Attempt { item, dispatch, .. }) = state.attempts.remove(&key) else { return Ok(()) };
        let is_c = state.only_host.is_some();
        if !state.has_lease(self.now) {
            self.report.abandoned += 1;
            self.note(format_args!("mover{mover}: abandons {key}"));
            return self.shim(mover, Event::Abandoned { key });
        }
        if item.action == Action::Remove {
            self.checker.check_not_completed(&dispatch, &mut self.report)?;
        }
        let is_confirmed =
            is_c || item.action == Action::Restore || self.movers_file(item.fid).confirm_request() == 0;
        let status = if is_confirmed { self.complete_at_mdt(&item) } else { ENOENT };
        self.note(format_args!("mover{mover}: completes {key} with status {status}"));
        self.checker.completed(dispatch);
        self.shim(
            mover,
            Event::Ended(MoverCompletion {
                key,
                dfid: item.dfid,
                status,
                unheard: status != 0 && !is_c,
                cancel: false,
            }),
        )
    }

    /// Makes all calls of a copytool for one request, and returns an errno or 0.
    fn complete_at_mdt(&mut self, item: &ActionItem) -> i32 {
        let mut fid = item.fid;
        let mut data_version = 0;
        if item.action == Action::Restore {
            let file = NewFile { volatile: true, ..NewFile::default() };
            let Ok(Answer::Fid(volatile)) = self.call(MOVERS, Call::Create { mdt: 0, file }) else {
                return ENOENT;
            };
            fid = volatile;
        }
        if item.action != Action::Remove
            && let Ok(Answer::DataVersion(version)) = self.call(MOVERS, Call::CopyStart(start_of(item)))
        {
            data_version = version;
        }
        let result = self.call(MOVERS, Call::CopyEnd(end_of(item, fid, 0, data_version)));
        if fid != item.fid {
            // The MDT model closes a volatile file without an error.
            let _ = self.call(MOVERS, Call::Close { fid });
        }
        result.map_or_else(|errno| i32::from(errno.0), |_| 0)
    }

    /// Counts the running requests that a recovered queue does not assign to their mover.
    pub fn count_lost_assignments(&mut self, queue: &Queue) {
        for (index, mover) in self.movers.iter().enumerate() {
            for attempt in mover.running(self.now) {
                let assigned = queue.requests.get(&attempt.dispatch.key).and_then(|(_, id)| id.as_deref());
                if assigned != Some(&mover_id(index)) {
                    self.report.lost_assignments += 1;
                    self.report.lost_remove_assignments += u64::from(attempt.item.action == Action::Remove);
                }
            }
        }
    }
}
