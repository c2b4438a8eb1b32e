//! Handles the requests that the API and the notifier send through [`crate::handle::Manager`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use coordinatool_ha_core::engine::{Effects, Event};
use coordinatool_ha_model::command::{Accepted, Denied, DeniedKind, Request};
use coordinatool_ha_model::ids::{HostId, ReplyToken};
use coordinatool_ha_model::state::Event as HistoryEvent;
use coordinatool_ha_model::status::{Alert, AlertKind, Status};
use coordinatool_tls::pki::Endpoint;
use tokio::sync::oneshot;

use super::{Shell, Store};
use crate::handle::{AgentQuery, EventFilter, LoopRequest, OperatorCommand, Snapshot};
use crate::text::one_line;

/// The length to which an operator's reason is truncated.
const MAX_REASON_CHARS: usize = 1000;

impl Shell {
    pub(super) fn handle_requests(&mut self, requests: &mut Vec<LoopRequest>) {
        // All status requests share one snapshot, until a command changes the state.
        let mut snapshot: Option<Arc<Snapshot>> = None;

        for request in requests.drain(..) {
            match request {
                LoopRequest::Status(reply) => {
                    let snapshot = snapshot.get_or_insert_with(|| self.snapshot());
                    let _ = reply.send(Arc::clone(snapshot));
                }
                LoopRequest::Events(filter, reply) => {
                    let _ = reply.send((self.select_events(&filter), self.recorded));
                }
                LoopRequest::Read(read) => read(&self.engine),
                LoopRequest::Query(host, query, reply) => self.handle_query(host, query, reply),
                LoopRequest::Command(command, reply) => {
                    snapshot = None;
                    self.handle_command(command, reply);
                }
            }
        }
        self.batching.interrupt(self.clock.now().mono);
    }

    fn handle_query(
        &mut self,
        host: HostId,
        query: AgentQuery,
        reply: oneshot::Sender<Result<String, Denied>>,
    ) {
        let token = self.next_token();
        self.query_replies.insert(token, reply);

        match query {
            AgentQuery::General(query) => self.handle(Event::Query { token, host, query }),
            AgentQuery::Listing(query) => {
                let mut effects = Effects::default();
                self.engine.handle_listing_query(self.clock.now(), token, &host, &query, &mut effects);
                self.commit_effects(effects);
            }
        }
    }

    fn handle_command(&mut self, command: OperatorCommand, reply: oneshot::Sender<Result<Accepted, Denied>>) {
        // The reply waits until the decision is durable. With a stalled store, the operator would wait
        // forever.
        if let Some(Alert { text: message, .. }) = self.gate.alert(self.clock.now()) {
            let _ = reply.send(Err(Denied { kind: DeniedKind::Conflict, message }));
            return;
        }

        let token = self.next_token();
        self.command_replies.insert(token, reply);
        let OperatorCommand { command, by, reason, dry_run } = command;
        let reason = reason.map(|reason| one_line(&reason, MAX_REASON_CHARS));
        self.handle(Event::Request(Request { token, command, by, reason, dry_run }));
    }

    fn next_token(&mut self) -> ReplyToken {
        self.last_token += 1;
        ReplyToken(self.last_token)
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        Arc::new(Snapshot::new(self.status(), self.event_counts.clone()))
    }

    pub(super) fn status(&self) -> Status {
        let mut status = self.engine.status(self.clock.now());
        let mut stalled = self.gate.alert(self.clock.now());
        if let Store::Etcd(etcd) = &self.store {
            etcd.add_to(&mut status);
            status.alerts.extend(etcd.standby_alerts(self.clock.now().mono, &self.engine));
            stalled =
                stalled.map(|alert| Alert { command: Some("ctool ha etcd detach".to_owned()), ..alert });
        }
        status.alerts.splice(..0, stalled);
        status.alerts.extend(self.certificate_alerts());
        status
    }

    fn certificate_alerts(&self) -> Vec<Alert> {
        let since = self.clock.now().wall.0;
        let alert = |object: &str, warning| {
            Alert::new(AlertKind::Certificate, object, format!("certificate: {warning}"), since)
        };
        let own = self.endpoint.iter().flat_map(Endpoint::warnings);
        let mut alerts: Vec<Alert> = own.map(|warning| alert("cluster", warning)).collect();

        let now = SystemTime::now();
        let agents: BTreeMap<_, _> =
            self.links.values().filter_map(|link| link.certificate_warning(now)).collect();
        for (host, warning) in agents {
            let command = Some(format!("ctool cert issue --renew {host}"));
            alerts.push(Alert { command, ..alert(host.as_str(), warning) });
        }
        alerts
    }

    /// Returns the newest events that match, oldest first.
    fn select_events(&self, filter: &EventFilter) -> Vec<HistoryEvent> {
        let state = self.engine.state();
        let since = match (filter.since, filter.after) {
            (Some(since), _) => since,
            (None, Some(_)) => i64::MIN,
            (None, None) => state.events_cleared,
        };

        // Events have no number, but those after `filter.after` are the last ones in the list.
        let newest = match filter.after {
            Some(after) => usize::try_from(self.recorded.saturating_sub(after)).unwrap_or(usize::MAX),
            None => usize::MAX,
        };

        let mut events: Vec<HistoryEvent> = state
            .events
            .iter()
            .rev()
            .take(newest)
            .filter(|event| {
                event.at > since && filter.object.as_ref().is_none_or(|object| concerns(event, object))
            })
            .take(filter.limit)
            .cloned()
            .collect();
        events.reverse();
        events
    }
}

fn concerns(event: &HistoryEvent, object: &str) -> bool {
    event.object == object || event.host.as_ref().is_some_and(|host| host.as_str() == object)
}
