//! Kills or watches the processes that operations left behind, until all have exited.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::ids::OrderId;
use coordinatool_ha_model::ocf::Outcome;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use super::isolation::Isolation;
use super::main_processes::MainProcesses;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How to handle the remaining processes of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrphanAction {
    /// Leave them running, and report when all of them or the main process have exited.
    Watch,
    /// Kill them, and report when all have exited.
    Kill,
}

/// Serves watch and kill requests until the agent exits.
pub async fn supervise(
    isolation: Isolation,
    main_processes: MainProcesses,
    mut orphan_requests: UnboundedReceiver<(OrderId, OrphanAction)>,
    events: UnboundedSender<Event>,
) {
    let orphans = Orphans { isolation, main_processes, events };
    let mut orders: BTreeMap<OrderId, OrphanAction> = BTreeMap::new();
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = poll.tick(), if !orders.is_empty() => {
                let tracked: Vec<(OrderId, OrphanAction)> = orders.iter().map(|(order, action)| (*order, *action)).collect();
                for (order, action) in tracked {
                    if orphans.poll_once(order, action).await {
                        orders.remove(&order);
                    }
                }
            }
            next = orphan_requests.recv() => {
                let Some((order, action)) = next else { return };
                // A later watch request does not cancel a kill request.
                let action = if orders.get(&order) == Some(&OrphanAction::Kill) { OrphanAction::Kill } else { action };
                if orphans.poll_once(order, action).await {
                    orders.remove(&order);
                } else {
                    orders.insert(order, action);
                }
            }
        }
    }
}

struct Orphans {
    isolation: Isolation,
    main_processes: MainProcesses,
    events: UnboundedSender<Event>,
}

impl Orphans {
    /// Checks an operation's processes once. Returns true if a final event was sent and the operation needs
    /// no more polling. Send errors are ignored, because the receiver lives as long as this process.
    async fn poll_once(&self, order: OrderId, action: OrphanAction) -> bool {
        if !self.isolation.is_populated(order).await && self.isolation.remove(order) {
            self.main_processes.forget(order);
            let _ = self.events.send(Event::Emptied { order });
            return true;
        }
        match action {
            OrphanAction::Kill => {
                self.isolation.kill(order).await;
                false
            }
            // Check the process set again: the main process may have been the last one.
            OrphanAction::Watch
                if self.main_processes.is_gone(order) && self.isolation.is_populated(order).await =>
            {
                let _ = self.events.send(Event::Exited {
                    order,
                    outcome: Outcome::Lost,
                    reason: "the agent was restarted while the operation was running".to_owned(),
                    took_ms: 0,
                    left_behind: true,
                    advised_interval_ms: None,
                    unique: Vec::new(),
                });
                true
            }
            OrphanAction::Watch => false,
        }
    }
}
