//! The loop around [`coordinatool_ha_core::agent::Agent`]: events in, effects out, nothing that blocks.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_core::agent::{Agent, Effect, Effects, Event, IntentRecord};
use coordinatool_ha_model::ids::{LinkId, OrderId};
use coordinatool_ha_model::protocol::{FromAgent, frame};
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::NOTICE;
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender};
use tokio::sync::{Notify, mpsc};

use super::orphans::Wanted;
use super::runner::Runner;
use super::watchdog::Watchdog;

/// What happens to connections.
#[derive(Debug)]
pub enum Input {
    /// A manager connected.
    Connected {
        /// Its number.
        link: LinkId,
        /// Frames for it; dropped to close the connection.
        outgoing: mpsc::Sender<Vec<u8>>,
        /// Notified when nothing of it is to be heard any more.
        closed: Rc<Notify>,
    },
    /// A manager said something, or its connection is gone.
    Event(LinkId, Event),
}

/// Carries out what the machine says.
pub struct Shell {
    agent: Agent,
    clock: Clock,
    links: HashMap<LinkId, (mpsc::Sender<Vec<u8>>, Rc<Notify>)>,
    /// Connections that could not take any more: to be told after the present event.
    lost: Vec<LinkId>,
    out: Outputs,
    /// Nobody needs this agent any more.
    over: bool,
}

/// Where a shell sends what it has others do.
pub struct Outputs {
    /// Runs operations.
    pub runner: Rc<Runner>,
    /// Back to the loop.
    pub events: UnboundedSender<Event>,
    /// Looks after orphans.
    pub orphans: UnboundedSender<(OrderId, Wanted)>,
    /// Stores intents.
    pub intents: std::sync::mpsc::Sender<IntentRecord>,
    /// Fed, if there is one.
    pub watchdog: Option<Watchdog>,
}

impl Shell {
    /// Around a machine that learns first what was before it.
    pub fn new(agent: Agent, outputs: Outputs, records: Vec<IntentRecord>, alive: Vec<OrderId>) -> Self {
        let links = HashMap::new();
        let lost = Vec::new();
        let clock = Clock::new();
        let mut shell = Self { agent, clock, links, lost, out: outputs, over: false };
        shell.handle(Event::Recovered { records, alive });
        shell
    }

    /// Runs until it is told to stop. Whatever it has started goes on.
    pub async fn run(
        &mut self,
        mut messages: Receiver<Input>,
        mut events: UnboundedReceiver<Event>,
        stop: impl Future<Output = &'static str>,
    ) {
        tokio::pin!(stop);
        let mut stopped = false;
        while !self.over {
            let watchdog = self.out.watchdog.as_ref().map_or(Mono::MAX, Watchdog::next);
            let wait = self.clock.sleep_until(self.agent.next_deadline().min(watchdog));
            tokio::select! {
                biased;
                signal = &mut stop, if !stopped => {
                    if !super::host::goes_down().await {
                        tracing::info!("got {signal}, exiting; what runs goes on");
                        return;
                    }
                    tracing::info!(target: NOTICE, "this machine is being shut down: the manager stops what runs here");
                    stopped = true;
                    self.handle(Event::Leave);
                }
                () = wait => self.handle(Event::Tick),
                Some(event) = events.recv() => self.handle(event),
                Some(input) = messages.recv() => self.take(input),
            }
        }
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Connected { link, outgoing, closed } => {
                self.links.insert(link, (outgoing, closed));
                self.handle(Event::Connected { link });
            }
            // Nothing is heard any more of a connection that is to be closed.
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
        let mut effects = Effects::new();
        let mut first = Some(event);
        while let Some(event) = first.take().or_else(|| Some(Event::Disconnected { link: self.lost.pop()? }))
        {
            self.agent.handle(now, event, &mut effects);
            for effect in effects.drain(..) {
                self.carry_out(now, effect);
            }
        }
        if let Some(watchdog) = &mut self.out.watchdog {
            watchdog.tick(now);
        }
    }

    fn carry_out(&mut self, now: Now, effect: Effect) {
        match effect {
            Effect::Store(record) => {
                // The thread only ends with the process.
                let _ = self.out.intents.send(record);
            }
            Effect::Send { link, message } => self.send(link, &message),
            Effect::Close { link } => self.close(link),
            Effect::Run { order, operation } => {
                let runner = Rc::clone(&self.out.runner);
                let events = self.out.events.clone();
                // It counts as begun from now on.
                runner.expect(order);
                tokio::task::spawn_local(async move {
                    let _ = events.send(runner.run(order, operation).await);
                });
            }
            Effect::Kill { order } if self.out.runner.forestall(order) => {}
            Effect::Kill { order } => {
                let _ = self.out.orphans.send((order, Wanted::Kill));
            }
            Effect::Watch { order } => {
                let _ = self.out.orphans.send((order, Wanted::Watch));
            }
            Effect::FeedWatchdogUntil(until) => {
                if let Some(watchdog) = &mut self.out.watchdog
                    && let Err(error) = watchdog.feed_until(now, until)
                {
                    tracing::error!("the watchdog cannot be armed: {error}");
                }
            }
            Effect::Exit => self.over = true,
            Effect::ReleaseWatchdog => {
                if let Some(watchdog) = &mut self.out.watchdog {
                    watchdog.release();
                }
            }
        }
    }

    fn send(&mut self, link: LinkId, message: &FromAgent) {
        let Some((outgoing, _)) = self.links.get(&link) else { return };
        match frame::encode(message).map(|frame| outgoing.try_send(frame)) {
            Ok(Ok(())) => return,
            Ok(Err(_)) => tracing::warn!(%link, "the manager does not read: its connection is closed"),
            Err(error) => tracing::error!(%link, "{error}"),
        }
        self.close(link);
        self.lost.push(link);
    }

    fn close(&mut self, link: LinkId) {
        if let Some((_, closed)) = self.links.remove(&link) {
            closed.notify_one();
        }
    }
}

/// How often certificates are looked at.
pub const CERTIFICATES: Duration = Duration::from_secs(24 * 3600);
