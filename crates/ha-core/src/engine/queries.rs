//! Read-only queries to agents.

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Denied, DeniedKind};

use coordinatool_ha_api::ids::{HostId, OperationId, ReplyToken, ResourceId};
use coordinatool_ha_model::protocol::{Finished, Operation, Refusal};

use super::event::Effect;
use super::input::AgentQuery;
use super::machine::Engine;
use super::parts::operations::QueryError;
use super::parts::operations::QueryOrigin;

impl Engine {
    /// Sends a client's query to a host.
    pub(super) fn forward_query(&mut self, token: ReplyToken, host: &HostId, query: &AgentQuery) {
        if let Some(obstacle) = self.view().task_obstacle(host) {
            let message = obstacle.to_string();
            let kind =
                if self.hosts.contains_key(host) { DeniedKind::Conflict } else { DeniedKind::NotFound };
            return self.effect(Effect::Answer { token, answer: Err(Denied { kind, message }) });
        }

        let name = format!("query {}-{}", self.state.epoch, self.operations.next_number());
        let operation = match query {
            AgentQuery::General(query) => query.operation(ResourceId::from(name)),
            AgentQuery::Listing(query) => query.operation(ResourceId::from(name)),
        };
        self.send_query(host, operation, QueryOrigin::Operator(token));
    }

    pub(super) fn send_query(&mut self, host: &HostId, query: Operation, origin: QueryOrigin) {
        if let Some(operation_id) = self.send_unchecked(host, query) {
            self.operations.query_sent(operation_id, host.clone(), origin);
        }
    }

    pub(super) fn query_answered(&mut self, now: Now, finished: Finished) {
        let Finished { order: operation_id, outcome, reason, .. } = finished;
        let Some((host, origin)) = self.operations.end_query(operation_id) else { return };

        // For a successful query, the field `reason` holds the answer.
        let answer = if outcome.succeeded() {
            Ok(reason)
        } else {
            Err(QueryError::Failed { host: host.clone(), outcome, reason })
        };
        self.deliver_answer(now, &host, origin, answer);
    }

    pub(super) fn query_refused(&mut self, now: Now, operation_id: OperationId, refusal: &Refusal) {
        let Some((host, origin)) = self.operations.end_query(operation_id) else { return };
        let error = QueryError::Refused { host: host.clone(), refusal: refusal.clone() };
        self.deliver_answer(now, &host, origin, Err(error));
    }

    pub(super) fn give_up_queries(&mut self, host: &HostId) {
        for origin in self.operations.abandon_queries(host) {
            if let QueryOrigin::Operator(token) = origin {
                self.reply_to_query(token, Err(QueryError::Disconnected { host: host.clone() }));
            }
        }
    }

    fn deliver_answer(
        &mut self,
        now: Now,
        host: &HostId,
        origin: QueryOrigin,
        answer: Result<String, QueryError>,
    ) {
        match origin {
            QueryOrigin::Operator(token) => self.reply_to_query(token, answer),
            QueryOrigin::Jobs(topic, requested_at) => {
                self.jobs_answered(now, host, (topic, requested_at), answer)
            }
            QueryOrigin::ServiceNodes(source) => {
                // After a failure, the previously read NIDs remain in use.
                if let Ok(answer) = answer {
                    self.service_nodes_answered(now, source, &answer);
                }
            }
            QueryOrigin::Protection => self.protection_answered(now, host, answer),
        }
    }

    fn reply_to_query(&mut self, token: ReplyToken, answer: Result<String, QueryError>) {
        let answer =
            answer.map_err(|error| Denied { kind: DeniedKind::Conflict, message: error.to_string() });
        self.effect(Effect::Answer { token, answer });
    }
}
