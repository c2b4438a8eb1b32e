//! Questions to agents, which change nothing.

use super::event::Effect;
use super::machine::Engine;
use crate::ha::command::{Denied, DeniedKind};
use crate::ha::ids::{HostId, OrderId, ReplyToken};
use crate::ha::jobs::task::Query;
use crate::ha::protocol::{Finished, RUNS_TASKS, Refusal};

/// A query without an answer.
#[derive(Debug)]
pub(super) struct Asked {
    host: HostId,
    token: ReplyToken,
}

impl Engine {
    /// Why a host cannot be given a task now.
    pub(super) fn takes_no_tasks(&self, id: &HostId) -> Option<String> {
        let Some(host) = self.hosts.get(id) else { return Some(format!("there is no host {id}")) };
        match host.agent.as_ref().filter(|_| host.is_up()) {
            None => Some(format!("{id} is not connected ({})", host.detail)),
            Some(agent) if agent.version < RUNS_TASKS => {
                Some(format!("the agent of {id} is too old for this: upgrade and restart it"))
            }
            Some(_) => None,
        }
    }

    pub(super) fn pass_on(&mut self, token: ReplyToken, host: &HostId, query: &Query) {
        if let Some(message) = self.takes_no_tasks(host) {
            let kind =
                if self.hosts.contains_key(host) { DeniedKind::Conflict } else { DeniedKind::NotFound };
            return self.effect(Effect::Answer { token, answer: Err(Denied { kind, message }) });
        }
        let name = format!("query {}-{}", self.state.epoch, self.next_order);
        if let Some(order) = self.send_order(host, query.operation(name.into())) {
            self.queries.insert(order, Asked { host: host.clone(), token });
        }
    }

    pub(super) fn query_answered(&mut self, finished: Finished) {
        let Finished { order, outcome, reason, .. } = finished;
        self.end_query(
            order,
            if outcome.succeeded() { Ok(reason) } else { Err(outcome.with_reason(&reason)) },
        );
    }

    pub(super) fn query_refused(&mut self, order: OrderId, why: &Refusal) {
        self.end_query(order, Err(format!("its agent refuses: {why:?}")));
    }

    pub(super) fn give_up_queries(&mut self, host: &HostId) {
        let lost = self.queries.iter().filter(|(_, asked)| asked.host == *host);
        for order in lost.map(|(order, _)| *order).collect::<Vec<_>>() {
            self.end_query(order, Err("the connection was lost".to_owned()));
        }
    }

    fn end_query(&mut self, order: OrderId, answer: Result<String, String>) {
        let Some(Asked { host, token }) = self.queries.remove(&order) else { return };
        let answer =
            answer.map_err(|why| Denied { kind: DeniedKind::Conflict, message: format!("{host}: {why}") });
        self.effect(Effect::Answer { token, answer });
    }
}
