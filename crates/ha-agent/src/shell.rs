//! The event loop around [`coordinatool_ha_core::agent::Agent`]: feeds it events and executes its effects
//! without blocking.

use std::collections::HashMap;
use std::rc::Rc;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{LinkId, OperationId};
use coordinatool_ha_core::agent::{Agent, Effect, Effects, Event, IntentRecord};
use coordinatool_ha_model::protocol::{FromAgent, Operation, frame};
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::NOTICE;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender};
use tokio::sync::{Notify, mpsc};

use super::orphans::OrphanAction;
use super::runner::OperationRunner;
use super::watchdog::Watchdog;

/// Input from the connections to managers.
#[derive(Debug)]
pub(crate) enum Input {
    /// A manager connected.
    Connected {
        link: LinkId,
        /// Queue of frames to send. Dropping it closes the connection.
        outgoing: mpsc::Sender<Vec<u8>>,
        /// Notified when the connection must stop reading.
        close_requested: Rc<Notify>,
    },
    /// A message arrived from a manager, or its connection was closed.
    Event(LinkId, Event),
}

/// Drives the agent's state machine and executes its effects.
pub(crate) struct Shell {
    agent: Agent,
    clock: Clock,
    links: HashMap<LinkId, (mpsc::Sender<Vec<u8>>, Rc<Notify>)>,
    /// Connections that were closed because a send failed. The state machine is notified after the current
    /// event.
    failed_links: Vec<LinkId>,
    outputs: Outputs,
    /// The state machine has requested an exit.
    should_exit: bool,
}

/// The components to which the shell delegates effects.
pub(crate) struct Outputs {
    pub runner: Rc<OperationRunner>,
    /// Sends results back to the event loop.
    pub events: UnboundedSender<Event>,
    /// Requests to watch or kill leftover processes.
    pub orphans: UnboundedSender<(OperationId, OrphanAction)>,
    /// Queue of the thread that stores intents.
    pub intents: std::sync::mpsc::Sender<IntentRecord>,
    pub watchdog: Option<Watchdog>,
}

impl Shell {
    /// Creates the shell, and passes the stored records and the surviving operations to the state machine.
    pub(crate) fn new(
        agent: Agent,
        outputs: Outputs,
        records: Vec<IntentRecord>,
        alive: Vec<OperationId>,
    ) -> Self {
        let links = HashMap::new();
        let failed_links = Vec::new();
        let clock = Clock::new();
        let mut shell = Self { agent, clock, links, failed_links, outputs, should_exit: false };
        shell.handle(Event::Recovered { records, alive });
        shell
    }

    /// Runs until a stop signal arrives. During a machine shutdown, it keeps running until the state machine
    /// requests an exit. Child processes are left running.
    pub(crate) async fn run(
        &mut self,
        mut messages: Receiver<Input>,
        mut results: UnboundedReceiver<Event>,
        stop: impl Future<Output = &'static str>,
    ) {
        // Heartbeats continue while systemd answers, which is slow on a busy machine.
        let stop = async { (stop.await, super::host::is_shutting_down().await) };
        tokio::pin!(stop);
        let mut is_machine_shutting_down = false;

        while !self.should_exit {
            let deadline = self.clock.sleep_until(self.next_deadline());

            // In order of priority. Timers come before messages, so that heartbeats are not delayed.
            tokio::select! {
                biased;
                (signal, is_shutdown) = &mut stop, if !is_machine_shutting_down => {
                    // A restart of the agent alone must not disturb the resources.
                    if !is_shutdown {
                        tracing::info!("received {signal}, exiting; resources and operations keep running");
                        return;
                    }

                    tracing::info!(
                        target: NOTICE,
                        "this machine is shutting down; waiting for the manager to stop the resources that \
                         run here"
                    );
                    is_machine_shutting_down = true;
                    // The state machine announces the shutdown to the manager, and decides when the agent
                    // exits.
                    self.handle(Event::Leave);
                }
                () = deadline => self.handle(Event::Tick),
                Some(event) = results.recv() => self.handle(event),
                Some(input) = messages.recv() => self.handle_input(input),
            }
        }
    }

    fn next_deadline(&self) -> Mono {
        let next_feed = self.outputs.watchdog.as_ref().map_or(Mono::MAX, Watchdog::next_deadline);
        self.agent.next_deadline().min(next_feed)
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::Connected { link, outgoing, close_requested } => {
                self.links.insert(link, (outgoing, close_requested));
                self.handle(Event::Connected { link });
            }
            // Ignore input from a connection that is being closed.
            Input::Event(link, _) if !self.links.contains_key(&link) => {}
            Input::Event(link, event) => {
                if matches!(event, Event::Disconnected { .. }) {
                    self.links.remove(&link);
                }
                self.handle(event);
            }
        }
    }

    fn handle(&mut self, event: Event) {
        let now = self.clock.now();
        self.step(now, event);
        while let Some(link) = self.failed_links.pop() {
            self.step(now, Event::Disconnected { link });
        }

        if let Some(watchdog) = &mut self.outputs.watchdog {
            watchdog.tick(now);
        }
    }

    /// Passes one event to the state machine, and executes its effects.
    fn step(&mut self, now: Now, event: Event) {
        let mut effects = Effects::new();
        self.agent.handle(now, event, &mut effects);
        for effect in effects {
            self.execute(now, effect);
        }
    }

    fn execute(&mut self, now: Now, effect: Effect) {
        // Sending to the other threads and tasks cannot fail, because they live as long as the process.
        match effect {
            Effect::Store(record) => _ = self.outputs.intents.send(record),
            Effect::Send { link, message } => self.send(link, &message),
            Effect::Close { link } => self.close(link),
            Effect::Run { order: operation_id, operation } => self.start_operation(operation_id, operation),
            Effect::Kill { order: operation_id } => self.kill_operation(operation_id),
            Effect::Watch { order: operation_id } => {
                _ = self.outputs.orphans.send((operation_id, OrphanAction::Watch))
            }
            Effect::FeedWatchdogUntil(until) => self.feed_watchdog(now, until),
            Effect::ReleaseWatchdog => {
                if let Some(watchdog) = &mut self.outputs.watchdog {
                    watchdog.release();
                }
            }
            Effect::Exit => self.should_exit = true,
        }
    }

    fn start_operation(&self, operation_id: OperationId, operation: Operation) {
        let runner = Rc::clone(&self.outputs.runner);
        let events = self.outputs.events.clone();

        // Register before spawning, so that an immediate `Kill` finds the operation.
        runner.register(operation_id);
        tokio::task::spawn_local(async move {
            let _ = events.send(runner.run(operation_id, operation).await);
        });
    }

    fn kill_operation(&self, operation_id: OperationId) {
        let is_cancelled = self.outputs.runner.cancel_pending(operation_id);
        if !is_cancelled {
            let _ = self.outputs.orphans.send((operation_id, OrphanAction::Kill));
        }
    }

    fn feed_watchdog(&mut self, now: Now, until: Mono) {
        if let Some(watchdog) = &mut self.outputs.watchdog
            && let Err(error) = watchdog.feed_until(now, until)
        {
            tracing::error!("cannot arm the watchdog: {error}");
        }
    }

    fn send(&mut self, link: LinkId, message: &FromAgent) {
        let Some((outgoing, _)) = self.links.get(&link) else { return };
        match frame::encode(message).map(|frame| outgoing.try_send(frame)) {
            Ok(Ok(())) => return,
            Ok(Err(_)) => {
                tracing::warn!(%link, "closing the connection: the manager has stopped reading from it")
            }
            Err(error) => tracing::error!(%link, "{error}"),
        }
        self.close(link);
        self.failed_links.push(link);
    }

    fn close(&mut self, link: LinkId) {
        if let Some((_, close_requested)) = self.links.remove(&link) {
            close_requested.notify_one();
        }
    }
}
