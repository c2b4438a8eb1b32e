//! Read-only queries to agents.

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Denied, DeniedKind};
use coordinatool_ha_model::ids::{HostId, OrderId, ReplyToken};
use coordinatool_ha_model::jobs::task::Query;
use coordinatool_ha_model::ocf::Outcome;
use coordinatool_ha_model::protocol::{Finished, Operation, Refusal};

use super::event::Effect;
use super::machine::Engine;
use super::parts::operations::QueryOrigin;

impl Engine {
    pub(super) fn forward_query(&mut self, token: ReplyToken, host: &HostId, query: &Query) {
        if let Some(message) = self.view().task_obstacle(host) {
            let kind =
                if self.hosts.contains_key(host) { DeniedKind::Conflict } else { DeniedKind::NotFound };
            return self.effect(Effect::Answer { token, answer: Err(Denied { kind, message }) });
        }
        let name = format!("query {}-{}", self.state.epoch, self.operations.next_number());
        self.send_query(host, query.operation(name.into()), QueryOrigin::Operator(token));
    }

    pub(super) fn send_query(&mut self, host: &HostId, query: Operation, origin: QueryOrigin) {
        if let Some(order) = self.send_order(host, query) {
            self.operations.query_sent(order, host.clone(), origin);
        }
    }

    pub(super) fn query_answered(&mut self, now: Now, finished: Finished) {
        let Finished { order, outcome, reason, .. } = finished;
        let answer = if outcome.succeeded() { Ok(reason) } else { Err(query_error(&outcome, reason)) };
        self.end_query(now, order, answer);
    }

    pub(super) fn query_refused(&mut self, now: Now, order: OrderId, why: &Refusal) {
        self.end_query(now, order, Err(format!("the agent refused the query: {why}")));
    }

    pub(super) fn give_up_queries(&mut self, host: &HostId) {
        for origin in self.operations.abandon_queries(host) {
            if let QueryOrigin::Operator(token) = origin {
                self.reply_to_query(token, Err(format!("lost the connection to {host} during the query")));
            }
        }
    }

    fn end_query(&mut self, now: Now, order: OrderId, answer: Result<String, String>) {
        let Some((host, origin)) = self.operations.end_query(order) else { return };
        let answer = answer.map_err(|why| format!("{host}: {why}"));
        match origin {
            QueryOrigin::Operator(token) => self.reply_to_query(token, answer),
            QueryOrigin::Jobs(topic, requested_at) => {
                self.jobs_answered(now, &host, (topic, requested_at), answer)
            }
            QueryOrigin::ServiceNodes(source) => self.service_nodes_answered(now, source, answer),
            QueryOrigin::Protection => self.protection_answered(now, &host, answer),
        }
    }

    fn reply_to_query(&mut self, token: ReplyToken, answer: Result<String, String>) {
        let answer = answer.map_err(|message| Denied { kind: DeniedKind::Conflict, message });
        self.effect(Effect::Answer { token, answer });
    }
}

/// Formats the error of a failed query. Its exit code carries no information, so it is omitted if there is a
/// message.
fn query_error(outcome: &Outcome, reason: String) -> String {
    if matches!(outcome, Outcome::Exited(_)) && !reason.is_empty() {
        reason
    } else {
        outcome.with_reason(&reason)
    }
}
