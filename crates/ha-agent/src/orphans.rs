//! Kills or watches the processes that operations left behind, until all have exited.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_core::agent::Event;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use super::isolation::Isolation;
use super::main_processes::MainProcesses;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How to handle the remaining processes of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrphanAction {
    /// Leave the processes running. Report when all of them have exited, or earlier when the main process
    /// exits.
    Watch,
    /// Kill them, and report when all have exited.
    Kill,
}

/// Serves watch and kill requests until the agent exits.
pub(crate) async fn supervise(
    isolation: Isolation,
    main_processes: MainProcesses,
    mut requests: UnboundedReceiver<(OperationId, OrphanAction)>,
    events: UnboundedSender<Event>,
) {
    let mut orphans = Orphans { isolation, main_processes, events, tracked: BTreeMap::new() };
    let mut interval = tokio::time::interval(POLL_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            biased;
            _ = interval.tick(), if !orphans.tracked.is_empty() => orphans.poll_all().await,
            request = requests.recv() => {
                let Some((operation_id, action)) = request else { return };
                orphans.track(operation_id, action).await;
            }
        }
    }
}

struct Orphans {
    isolation: Isolation,
    main_processes: MainProcesses,
    /// Send errors are ignored, because the receiver lives as long as this process.
    events: UnboundedSender<Event>,
    /// The operations for which no final event has been sent yet.
    tracked: BTreeMap<OperationId, OrphanAction>,
}

impl Orphans {
    /// Starts to watch or kill an operation's processes.
    async fn track(&mut self, operation_id: OperationId, requested: OrphanAction) {
        // A later watch request does not cancel a kill request.
        let is_being_killed = self.tracked.get(&operation_id) == Some(&OrphanAction::Kill);
        let action = if is_being_killed { OrphanAction::Kill } else { requested };

        self.tracked.insert(operation_id, action);
        self.poll(operation_id, action).await;
    }

    async fn poll_all(&mut self) {
        for (operation_id, action) in self.tracked.clone() {
            self.poll(operation_id, action).await;
        }
    }

    /// Checks an operation's processes once. If none is left, removes its cgroup and pid file, sends
    /// `Event::Emptied`, and stops tracking the operation. Otherwise, with `OrphanAction::Kill`, this kills
    /// the processes, and a later call reports their end. With `OrphanAction::Watch`, once the main process
    /// has exited, this reports the outcome as lost and stops tracking the operation.
    async fn poll(&mut self, operation_id: OperationId, action: OrphanAction) {
        // Removing the cgroup fails if a process has joined it since the check.
        if !self.isolation.has_processes(operation_id).await && self.isolation.try_remove_cgroup(operation_id)
        {
            self.main_processes.remove_pid_file(operation_id);
            self.tracked.remove(&operation_id);
            let _ = self.events.send(Event::Emptied { order: operation_id });
            return;
        }

        if action == OrphanAction::Kill {
            self.isolation.kill(operation_id).await;
            return;
        }

        // Only the operations of an earlier agent process are watched. The current agent process is not their
        // parent and cannot get the exit status, so it reports the outcome as lost. Call `has_processes`
        // again: if the main process was the last process, the next poll sends `Event::Emptied` instead.
        if self.main_processes.has_exited(operation_id) && self.isolation.has_processes(operation_id).await {
            self.tracked.remove(&operation_id);
            let _ = self.events.send(Event::Exited {
                order: operation_id,
                outcome: Outcome::Lost,
                reason: "the agent was restarted while the operation was running".to_owned(),
                took_ms: 0,
                left_behind: true,
                advised_interval_ms: None,
                unique: Vec::new(),
            });
        }
    }
}
