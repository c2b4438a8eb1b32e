//! Processes that operations left behind: killed or only watched, until none is left.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::ids::OrderId;
use coordinatool_ha_model::ocf::Outcome;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use super::isolation::Isolation;
use super::main_processes::MainProcesses;

/// How often it is looked.
const INTERVAL: Duration = Duration::from_millis(50);

/// What shall happen to an operation's processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// Nothing: tell when they are gone, or when the operation's own process is.
    Watch,
    /// Kill them, and tell when they are gone.
    Kill,
}

/// Looks after orphans for as long as the agent runs.
pub async fn look_after(
    isolation: Isolation,
    main_processes: MainProcesses,
    mut wanted: UnboundedReceiver<(OrderId, Wanted)>,
    events: UnboundedSender<Event>,
) {
    let orphans = Orphans { isolation, main_processes, events };
    let mut orders: BTreeMap<OrderId, Wanted> = BTreeMap::new();
    let mut look = tokio::time::interval(INTERVAL);
    look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = look.tick(), if !orders.is_empty() => {
                let looked: Vec<(OrderId, Wanted)> = orders.iter().map(|(order, what)| (*order, *what)).collect();
                for (order, what) in looked {
                    if orphans.is_over(order, what).await {
                        orders.remove(&order);
                    }
                }
            }
            next = wanted.recv() => {
                let Some((order, what)) = next else { return };
                // A wish to kill is not taken back.
                let what = if orders.get(&order) == Some(&Wanted::Kill) { Wanted::Kill } else { what };
                if orphans.is_over(order, what).await {
                    orders.remove(&order);
                } else {
                    orders.insert(order, what);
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
    /// Whether there is nothing more to be done about an order: then that was told. The shell only goes away with the
    /// process.
    async fn is_over(&self, order: OrderId, what: Wanted) -> bool {
        if !self.isolation.is_populated(order).await && self.isolation.remove(order) {
            self.main_processes.forget(order);
            let _ = self.events.send(Event::Emptied { order });
            return true;
        }
        match what {
            Wanted::Kill => {
                self.isolation.kill(order).await;
                false
            }
            // Looked again: it may have been the last.
            Wanted::Watch
                if self.main_processes.is_gone(order) && self.isolation.is_populated(order).await =>
            {
                let _ = self.events.send(Event::Exited {
                    order,
                    outcome: Outcome::Lost,
                    reason: "the agent was restarted while it ran".to_owned(),
                    took_ms: 0,
                    left_behind: true,
                    advised_interval_ms: None,
                    unique: Vec::new(),
                });
                true
            }
            Wanted::Watch => false,
        }
    }
}
