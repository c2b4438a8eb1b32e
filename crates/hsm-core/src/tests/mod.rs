//! Scripted sessions with the coordinator, and the helpers that all of these tests share.

mod batches;
mod bound_restores;
mod cancels;
mod clock;
mod cold_restores;
mod dispatch_checks;
mod explaining;
mod failures;
mod fairness;
mod feed;
mod file_order;
mod following;
mod golden;
mod holds;
mod hosts;
mod keepalive;
mod late_writes;
mod limits;
mod listed;
mod mdt;
mod mdt_restarts;
mod missing_copies;
mod mover_policy;
mod movers;
mod no_eligible_mover;
mod operator_commands;
mod paused_archives;
mod pending_completions;
mod queueing;
mod reconcile;
mod recovery;
mod removed_copies;
mod reporting;
mod restart_checks;
mod reused_cookies;
mod second_archives;
mod silent_movers;
mod startup;
mod status;
mod takeover;
mod tapes;
mod top;
mod unacknowledged_completions;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
use coordinatool_hsm_protocol::message::{
    Done, Ehlo, EhloReply, Features, Lock, Message, Queue, Recv, Reply, StatusCursor, WorkList,
};
use coordinatool_hsm_protocol::store_op::StoreOp;
use libc::{EACCES, EAGAIN, EALREADY, EBUSY, ECANCELED, EINVAL, EIO, ENOENT, ENOSPC, EPERM, ETIMEDOUT};
use lustreapi_sys::Fid;
use mdt::{
    asking, calls, first_number, keepalives, of_file, questions, requested, resubmitted_cookies,
    state_queries, with_keepalives, with_lustre,
};

use super::config::{BatchConfig, HostChoice, HostMapping, HsmConfig};
use super::effect::{Effect, Effects};
use super::event::{ConnId, Event};
use super::operator::{CancelReport, OperatorCommand, OperatorCommandId, OperatorReply};
use super::views::{Find, HistoryQuery, Outcome, Select};
use super::{Coordinator, TopWalk};

pub(super) const SECOND: u64 = 1_000_000_000;

/// A coordinator with a virtual clock and a log of all its effects.
pub(super) struct Session {
    pub(super) core: Coordinator,
    pub(super) now: Now,
    pub(super) store: Vec<StoreOp>,
    pub(super) visible: Vec<Effect>,
    asks: u64,
}

pub(super) fn fid(oid: u32) -> Fid {
    Fid::new(0x2_0000_0401, oid, 0)
}

pub(super) fn item(action: Action, oid: u32, cookie: u64, data: &str) -> ActionItem {
    ActionItem { data: data.as_bytes().into(), ..ActionItem::new(action, fid(oid), cookie, 1) }
}

pub(super) fn archive(oid: u32, data: &str) -> ActionItem {
    item(Action::Archive, oid, u64::from(oid), data)
}

pub(super) fn restore(oid: u32, data: &str) -> ActionItem {
    item(Action::Restore, oid, u64::from(oid), data)
}

pub(super) fn remove(oid: u32, data: &str) -> ActionItem {
    item(Action::Remove, oid, u64::from(oid), data)
}

fn cancel(oid: u32) -> ActionItem {
    item(Action::Cancel, oid, u64::from(oid), "")
}

/// Marks an item's data as truncated, as in an MDT's listing.
fn truncated(item: ActionItem) -> ActionItem {
    ActionItem { extra: "\"hai_data_truncated\":true".into(), ..item }
}

/// Returns the `ehlo` of a mover that uses our library.
fn ours(id: &str, hai_list: Option<Vec<ActionItem>>) -> Ehlo {
    let features = Features { lease: true, ..Features::default() };
    Ehlo { id: Some(id.into()), hai_list, features, ..Ehlo::default() }
}

pub(super) fn any(tag: &str, hosts: &[&str]) -> HostMapping {
    let hosts = hosts.iter().map(|&host| host.into()).collect();
    HostMapping { tag: tag.into(), hosts, choice: HostChoice::Any }
}

pub(super) fn hash(tag: &str, modulus: Option<u64>, hosts: &[&str]) -> HostMapping {
    HostMapping { choice: HostChoice::Hash { modulus }, ..any(tag, hosts) }
}

pub(super) fn batch(idle: u64, max: Option<u64>, slots: u32) -> Option<BatchConfig> {
    Some(BatchConfig { idle: Duration::from_secs(idle), max: max.map(Duration::from_secs), slots })
}

/// Returns a configuration without keepalives, which would clutter the effects.
pub(super) fn config() -> HsmConfig {
    HsmConfig { fsname: "testfs".into(), request_timeout: Duration::ZERO, ..HsmConfig::default() }
}

pub(super) const ANY: Recv =
    Recv { max_archive: None, max_restore: None, max_remove: None, max_bytes: 1 << 20 };

/// A `recv` whose buffer fits one item with a few bytes of data.
const ONE: Recv = Recv { max_bytes: 172, ..ANY };

pub(super) const fn limits(archive: u32, restore: u32, remove: u32) -> Recv {
    Recv { max_archive: Some(archive), max_restore: Some(restore), max_remove: Some(remove), ..ANY }
}

impl Session {
    pub(super) fn new(config: HsmConfig) -> Self {
        let now = Now { mono: Mono(100_000 * SECOND), wall: Wall(1_795_217_766_551_745_936) };
        Self { core: Coordinator::new(config, 1, now), now, store: Vec::new(), visible: Vec::new(), asks: 0 }
    }

    /// Creates a session with mover m0 on connection 1.
    fn with_mover(config: HsmConfig) -> Self {
        let mut s = Self::new(config);
        s.mover(1, "m0");
        s
    }

    /// Creates a session with mover m0 on connection 1 and m1 on connection 2.
    fn with_two_movers(config: HsmConfig) -> Self {
        let mut s = Self::with_mover(config);
        s.mover(2, "m1");
        s
    }

    /// Creates a session with `count` movers: m1 on connection 1, m2 on connection 2, and so on.
    fn with_numbered_movers(config: HsmConfig, count: u64) -> Self {
        let mut s = Self::new(config);
        (1..=count).for_each(|conn| drop(s.mover(conn, &format!("m{conn}"))));
        s
    }

    /// Creates a session that has recovered these store records.
    fn with_records(config: HsmConfig, records: Vec<(String, String)>) -> Self {
        let mut s = Self::new(config);
        s.event(Event::RecoveredNotes(records));
        s
    }

    pub(super) fn event(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Effects::default();
        self.core.handle(self.now, event, &mut effects);
        self.core.check();
        self.store.extend(effects.store);
        self.visible.extend(effects.visible.clone());
        effects.visible
    }

    /// Runs a complete `top` scan. Returns its result and the number of steps.
    pub(super) fn walk(&self, most: usize) -> (TopWalk, usize) {
        let mut walk = TopWalk::new(most);
        let mut steps = 1;
        while !self.core.top_step(&mut walk, self.now) {
            steps += 1;
        }
        (walk, steps)
    }

    /// Handles an event without the slow check of all invariants.
    pub(super) fn event_unchecked(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Effects::default();
        self.core.handle(self.now, event, &mut effects);
        effects.visible
    }

    pub(super) fn message(&mut self, conn: u64, message: Message) -> Vec<Effect> {
        self.event(Event::Message { conn: ConnId(conn), message })
    }

    pub(super) fn connect(&mut self, conn: u64) {
        self.event(Event::Connected { conn: ConnId(conn), peer: format!("localhost:{conn}") });
    }

    pub(super) fn disconnect(&mut self, conn: u64) -> Vec<Effect> {
        self.event(Event::Disconnected { conn: ConnId(conn) })
    }

    pub(super) fn ehlo(&mut self, conn: u64, ehlo: Ehlo) -> Vec<Effect> {
        self.message(conn, Message::Ehlo(ehlo))
    }

    /// Connects a peer and sends its `ehlo`.
    fn join(&mut self, conn: u64, ehlo: Ehlo) -> Vec<Effect> {
        self.connect(conn);
        self.ehlo(conn, ehlo)
    }

    /// Connects a mover that serves these archives.
    pub(super) fn mover_for(&mut self, conn: u64, id: &str, archive_ids: &[u32]) -> Vec<Effect> {
        self.join(conn, Ehlo { id: Some(id.into()), archive_ids: archive_ids.to_vec(), ..Ehlo::default() })
    }

    pub(super) fn mover(&mut self, conn: u64, id: &str) -> Vec<Effect> {
        self.mover_for(conn, id, &[])
    }

    /// Connects a mover that claims to be running `items`.
    pub(super) fn mover_with(&mut self, conn: u64, id: &str, items: Vec<ActionItem>) -> Vec<Effect> {
        self.join(conn, Ehlo { id: Some(id.into()), hai_list: Some(items), ..Ehlo::default() })
    }

    pub(super) fn recv(&mut self, conn: u64, recv: Recv) -> Vec<Effect> {
        self.message(conn, Message::Recv(recv))
    }

    /// Sends a `recv` and returns the cookies in its immediate reply; empty if there is none.
    pub(super) fn work(&mut self, conn: u64, recv: Recv) -> Vec<u64> {
        cookies(&self.recv(conn, recv), conn)
    }

    pub(super) fn lustre(&mut self, items: Vec<ActionItem>) -> Vec<Effect> {
        self.event(Event::Lustre { items })
    }

    /// Delivers a request and asserts that it is the only one dispatched to the mover on connection 1.
    #[track_caller]
    fn runs(&mut self, item: ActionItem) {
        let cookie = item.cookie;
        self.lustre(vec![item]);
        assert_eq!(self.work(1, ANY), [cookie]);
    }

    /// Recovers requests and their assigned movers from the store.
    fn recover(&mut self, requests: Vec<(ActionItem, Option<&str>)>, suspect: bool) -> Vec<Effect> {
        let requests = requests.into_iter().map(|(item, mover)| (item, mover.map(str::to_owned))).collect();
        self.event(Event::Recovered { requests, suspect })
    }

    fn reconfigure(&mut self, config: HsmConfig) -> Vec<Effect> {
        self.event(Event::Reconfigured(Box::new(config)))
    }

    fn waiting(&self) -> u64 {
        self.core.counters().pending.iter().sum()
    }

    pub(super) fn queue(&mut self, conn: u64, items: Vec<ActionItem>) -> Vec<Effect> {
        self.message(conn, Message::Queue(Queue { items: Some(items), ..Queue::default() }))
    }

    pub(super) fn done(&mut self, conn: u64, cookie: u64, oid: u32, status: i32) -> Vec<Effect> {
        self.message(conn, Message::Done(Done { cookie, dfid: fid(oid), status }))
    }

    pub(super) fn lock(&mut self, conn: u64, lock: Lock) -> Vec<Effect> {
        self.message(conn, Message::Lock(Some(lock)))
    }

    /// Executes an operator command. Returns its reply and all effects up to that reply.
    pub(super) fn order(&mut self, order: OperatorCommand) -> (OperatorReply, Vec<Effect>) {
        self.asks += 1;
        let ask = OperatorCommandId(self.asks);
        let mut all = self.event(Event::Operator { ask, who: "test".into(), order });
        for _ in 0..1000 {
            let reply = all.iter().find_map(|effect| match effect {
                Effect::Operator { ask: of, reply } if *of == ask => Some(reply.clone()),
                _ => None,
            });
            if let Some(reply) = reply {
                return (reply, all);
            }
            all.extend(self.event(Event::Tick));
        }
        panic!("the operator command got no reply");
    }

    /// Executes an operator command that must succeed, and returns its effects.
    fn run_order(&mut self, order: OperatorCommand) -> Vec<Effect> {
        let (reply, effects) = self.order(order);
        assert_eq!(reply, OperatorReply::Done);
        effects
    }

    /// Executes a cancel command. Returns its report and its effects.
    pub(super) fn cancel(&mut self, select: Select, preview: bool) -> (CancelReport, Vec<Effect>) {
        match self.order(OperatorCommand::Cancel { select, preview, examples: 3 }) {
            (OperatorReply::Cancel(report), effects) => (report, effects),
            (other, _) => panic!("{other:?}"),
        }
    }

    /// Returns the names of the reasons why the request for file `oid` is waiting.
    pub(super) fn why(&self, oid: u32) -> Vec<&'static str> {
        let mut all = self.core.explain(&Find::Request(key(oid)));
        assert_eq!(all.len(), 1, "exactly one request must match");
        let reasons = all.remove(0).reasons;
        reasons.iter().map(|reason| reason.name()).collect()
    }

    pub(super) fn pass_ms(&mut self, ms: u64) -> Vec<Effect> {
        let end = self.now.mono + Duration::from_millis(ms);
        let mut all = Vec::new();
        while let Some(at) = self.core.next_deadline().filter(|&at| at <= end) {
            let at = at.max(self.now.mono);
            self.now.wall = self.now.wall_at(at);
            self.now.mono = at;
            all.extend(self.event(Event::Tick));
        }
        self.now.wall = self.now.wall_at(end);
        self.now.mono = end;
        all
    }

    /// Advances the clock, and sends a tick at each of the coordinator's deadlines.
    pub(super) fn pass(&mut self, seconds: u64) -> Vec<Effect> {
        self.pass_ms(seconds * 1000)
    }

    pub(super) fn status(&mut self, conn: u64, verbose: i64) -> String {
        let effects = self.message(conn, Message::Status { verbose });
        let cursor = status_cursor(&effects);
        let mut out = Vec::new();
        assert!(self.core.status_chunk(self.now, cursor, usize::MAX, &mut out));
        String::from_utf8(out).unwrap()
    }

    /// Returns the `clients` array of a verbose `status` reply.
    pub(super) fn clients(&mut self, conn: u64) -> Vec<serde_json::Value> {
        let status: serde_json::Value = serde_json::from_str(&self.status(conn, 6)).unwrap();
        status["clients"].as_array().unwrap().clone()
    }
}

pub(super) fn status_cursor(effects: &[Effect]) -> StatusCursor {
    effects
        .iter()
        .find_map(|effect| match effect {
            Effect::Status { cursor, .. } => Some(*cursor),
            _ => None,
        })
        .unwrap()
}

/// Returns the work list that these effects send to connection `to`.
pub(super) fn list(effects: &[Effect], to: u64) -> Option<&WorkList> {
    let mut lists = effects.iter().filter_map(|effect| match effect {
        Effect::Work { conn, list } if conn.0 == to => Some(list),
        _ => None,
    });
    let list = lists.next();
    assert!(lists.next().is_none(), "a recv must get at most one reply");
    list
}

pub(super) fn cookies(effects: &[Effect], conn: u64) -> Vec<u64> {
    list(effects, conn).map_or_else(Vec::new, |list| list.items.iter().map(|item| item.cookie).collect())
}

pub(super) fn replies(effects: &[Effect], to: u64) -> Vec<&Reply> {
    let of = |effect| match effect {
        &Effect::Reply { conn, ref reply } if conn.0 == to => Some(reply),
        _ => None,
    };
    effects.iter().filter_map(of).collect()
}

fn ehlo_reply(effects: &[Effect], conn: u64) -> Option<EhloReply> {
    replies(effects, conn).into_iter().find_map(|reply| match reply {
        Reply::Ehlo(reply) => Some(reply.clone()),
        _ => None,
    })
}

/// Returns the requests whose owners these effects look up.
fn looked_up(effects: &[Effect]) -> Vec<RequestKey> {
    let keys = |effect: &Effect| match effect {
        Effect::LookUp { keys, .. } => Some(keys.clone()),
        _ => None,
    };
    effects.iter().filter_map(keys).flatten().collect()
}

/// Returns the command, status and message of an error reply to connection `to`.
pub(super) fn error(effects: &[Effect], to: u64) -> Option<(&'static str, i32, &'static str)> {
    replies(effects, to).into_iter().find_map(|reply| match reply {
        Reply::Error { command, status, error } => Some((*command, *status, *error)),
        _ => None,
    })
}

pub(super) fn reports(effects: &[Effect]) -> Vec<String> {
    let line = |effect: &Effect| match effect {
        Effect::Report { name, line } => Some(format!("{name}: {line}")),
        Effect::RemoveReport { name } => Some(format!("{name} removed")),
        _ => None,
    };
    effects.iter().filter_map(line).collect()
}

pub(super) fn completions(effects: &[Effect]) -> Vec<(u64, i32)> {
    let end = |effect: &Effect| match effect {
        Effect::EndAtLustre { item, errno } => Some((item.cookie, *errno)),
        _ => None,
    };
    effects.iter().filter_map(end).collect()
}

pub(super) fn key(oid: u32) -> RequestKey {
    RequestKey { cookie: u64::from(oid), fid: fid(oid) }
}

/// Returns the store records that result from the session's store operations.
pub(super) fn notes(s: &Session) -> std::collections::BTreeMap<String, String> {
    let mut notes = std::collections::BTreeMap::new();
    for op in &s.store {
        match op {
            StoreOp::Note { name, value: Some(value) } => {
                notes.insert(name.clone(), value.clone());
            }
            StoreOp::Note { name, value: None } => {
                notes.remove(name);
            }
            _ => {}
        }
    }
    notes
}

/// Returns the store records in the form in which a new session recovers them.
fn records(s: &Session) -> Vec<(String, String)> {
    notes(s).into_iter().collect()
}

/// Returns the requests that were written to the store.
fn puts(s: &Session) -> impl Iterator<Item = &ActionItem> {
    s.store.iter().filter_map(|op| if let StoreOp::Put(item) = op { Some(item) } else { None })
}
