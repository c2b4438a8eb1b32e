//! Executes the engine's effects.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::ids::{CallId, HostId, LinkId};
use coordinatool_ha_core::engine::{ConnectError, Effect, Event, Released};
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::DeviceAction;
use coordinatool_ha_model::hsm::{HsmAddress, HsmRequest};
use coordinatool_ha_model::protocol::{ToAgent, frame};

use super::{PendingReply, Shell, Store};
use crate::handle::CommandDenied;
use crate::links::{ConnectRequest, Link};
use crate::{fence_agent, hsm};

impl Shell {
    /// Executes an effect without blocking; results arrive later as events. This does not check whether the
    /// effect's records are durable or the etcd lease is valid, so the caller must have done that.
    pub(super) fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Connect { link, host, address, port, timeout } => {
                let request = ConnectRequest { link, host, address, port, timeout };
                self.links.insert(link, Link::open(request, self.endpoint.clone(), self.events.clone()));
            }
            Effect::Send { link, message } => self.send(link, &message),
            // Dropping a link closes its connection.
            Effect::Close { link } => _ = self.links.remove(&link),

            Effect::CallDevice { call, host, device, action, timeout } => {
                self.call_fence_device(call, host, device, action, timeout)
            }
            Effect::CancelCall { call } => {
                if let Some(task) = self.fence_calls.remove(&call) {
                    task.abort();
                }
            }
            Effect::CallHsm { file_system, daemons, request } => self.call_hsm(file_system, daemons, request),

            // The engine's decision on a command. It remains valid if the API client has disconnected.
            Effect::Reply { token, answer } => {
                if let Some(PendingReply { sender, denied_operation: operation }) =
                    self.command_replies.remove(&token)
                {
                    let _ = sender.send(answer.map_err(|denied| CommandDenied { denied, operation }));
                }
            }
            // Pass an agent's answer on to the client that sent the query.
            Effect::Answer { token, answer } => {
                if let Some(reply) = self.query_replies.remove(&token) {
                    let _ = reply.send(answer);
                }
            }
        }
    }

    /// Runs a fence agent in a task of its own. Its result arrives as `Event::Fenced`, whatever the action
    /// is. A periodic check of a device first waits until fewer than `MAX_CONCURRENT_CHECKS` checks are
    /// running, and `timeout` does not include that wait.
    fn call_fence_device(
        &mut self,
        call: CallId,
        host: HostId,
        device: Arc<FenceDevice>,
        action: DeviceAction,
        timeout: Duration,
    ) {
        // With etcd, the power may be switched only while this manager's lease is valid.
        let lease_end = match &self.store {
            Store::Etcd(etcd) => self.clock.instant(etcd.leader.leads_until()),
            Store::File(_) => None,
        };

        let is_check = self.engine.is_device_check(call);
        let fence_agent_path = Rc::clone(&self.fence_agent_path);
        let device_check_slots = Rc::clone(&self.device_check_slots);
        let events = self.events.clone();
        let task = tokio::task::spawn_local(async move {
            // Only checks wait for their turn. Fencing never does.
            let _permit = if is_check { device_check_slots.acquire().await.ok() } else { None };
            let answer =
                fence_agent::call_within_lease(lease_end, &fence_agent_path, &device, &host, action, timeout)
                    .await;
            let _ = events.send(Event::Fenced { call, answer }).await;
        });

        // `Effect::CancelCall` aborts the task, which kills the fence agent.
        self.fence_calls.insert(call, task.abort_handle());
    }

    fn call_hsm(&self, file_system: String, daemons: Vec<HsmAddress>, request: HsmRequest) {
        let events = self.events.clone();
        let tls = self.endpoint.clone();
        tokio::task::spawn_local(async move {
            let answer = hsm::call(&file_system, daemons, request, tls).await;
            let _ = events.send(Event::HsmAnswered { file_system, request, answer }).await;
        });
    }

    /// Executes an effect that no longer waits for the store. There are two exceptions. An effect that comes
    /// too late, for example after the etcd lease has expired, is dropped. A heartbeat acknowledgement that
    /// extends a watchdog lease waits until etcd confirms the leadership.
    pub(super) fn execute_if_still_valid(&mut self, released: Released) {
        let released = match (released, &mut self.store) {
            (Released::InTime(effect), Store::Etcd(etcd)) => etcd.leader.admit(self.clock.now().mono, effect),
            (released, _) => Some(released),
        };
        match released {
            Some(Released::InTime(effect)) => self.execute(effect),
            Some(Released::TooLate(effect, instead)) => self.drop_late_effect(&effect, instead),
            None => {}
        }
    }

    fn drop_late_effect(&mut self, effect: &Effect, instead: Event) {
        let undone = match effect {
            Effect::CallDevice { host, device, .. } => {
                format!("not calling fence device {} for {host}", device.name)
            }
            _ => "not sending an operation to an agent".to_owned(),
        };
        tracing::warn!("{undone}: storing this decision took too long, so it may be outdated");
        if let Event::Disconnected { link, .. } = &instead
            && self.links.remove(link).is_none()
        {
            return;
        }
        self.queue_event(instead);
    }

    fn send(&mut self, link: LinkId, message: &ToAgent) {
        let Some(connection) = self.links.get(&link) else { return };
        let sent = match frame::encode(message) {
            Ok(frame) => connection.send(frame),
            Err(error) => {
                tracing::error!("cannot encode a message to an agent: {error}");
                false
            }
        };
        if !sent {
            self.links.remove(&link);
            self.queue_event(Event::Disconnected { link, error: ConnectError::TimedOut });
        }
    }

    /// Queues an event for the engine, to be handled after the current step.
    fn queue_event(&self, event: Event) {
        let events = self.events.clone();
        tokio::task::spawn_local(async move {
            let _ = events.send(event).await;
        });
    }
}
