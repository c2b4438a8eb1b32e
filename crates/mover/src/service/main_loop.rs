//! The thread that holds the connection. It never calls Lustre or an archive, so that lease renewals and
//! cancels continue while one of them hangs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use coordinatool_archive::{Control, Limits};
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::report::MoverReport;
use coordinatool_hsm_protocol::shim::Event;
use coordinatool_mover_link::completion::LEASE_WAIT_TIMEOUT;
use coordinatool_system::logging::NOTICE;
use coordinatool_system::service::{self, Failure};
use coordinatool_system::supervisor;

use super::link::CoordinatorLink;
use super::mailbox::{Mailbox, Message};
use super::offer::Offer;
use super::requests::Requests;
use super::shared::Shared;
use super::spawn;
use super::statistics::Throughput;
use crate::attempt::{Attempt, StopReason};
use crate::options::Options;
use crate::worker::{AttemptEnd, Worker};

/// The interval of reports to the coordinator, and the resolution of the other timers.
const TICK: Duration = Duration::from_secs(1);
/// How long a stopping mover waits for its workers, and for the coordinator to take its requests back.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct MainLoop<'a> {
    options: &'a Options,
    shared: Arc<Shared>,
    limits: Arc<Limits>,
    mailbox: Arc<Mailbox>,
    progress: SyncSender<Vec<Arc<Attempt>>>,
    link: CoordinatorLink,
    offer: Offer,
    requests: Requests,
    throughput: Throughput,
    /// When this thread noticed that the lease has expired.
    lease_lost_at: Option<Mono>,
    shutdown: Option<Shutdown>,
}

struct Shutdown {
    deadline: Mono,
    /// The shutdown waits for the coordinator, because it is reachable or has assigned requests to this
    /// mover.
    awaits_coordinator: bool,
    result: Result<(), Failure>,
}

impl<'a> MainLoop<'a> {
    pub(super) fn new(options: &'a Options, shared: &Arc<Shared>, link: CoordinatorLink) -> io::Result<Self> {
        let mailbox = Arc::new(Mailbox::new()?);
        forward_signal(Arc::clone(&mailbox))?;
        Ok(Self {
            options,
            shared: Arc::clone(shared),
            limits: options.limits(),
            progress: start_progress_thread(Arc::clone(shared))?,
            link,
            offer: Offer::start(shared, &mailbox, shared.lease.clock.now().mono)?,
            mailbox,
            requests: Requests::default(),
            throughput: Throughput::default(),
            lease_lost_at: None,
            shutdown: None,
        })
    }

    /// Runs until the mover has shut down. A signal or `--abort-on-error` starts the shutdown. Between
    /// iterations, the loop sleeps until the connection or the mailbox has an event, but at most until the
    /// next `TICK`.
    pub(super) fn run(mut self) -> Result<(), Failure> {
        // The first report is due at once.
        let mut next_tick = Mono::default();
        loop {
            // First end the requests that have completed, and those that cannot continue. The workers'
            // results arrive through the mailbox, as do signals. A request that hangs in an unavailable
            // archive goes back to the HSM daemon, and its thread is abandoned.
            let now = self.shared.lease.clock.now().mono;
            self.stop_requests_if_lease_expired(now);
            for message in self.mailbox.take() {
                self.handle_message(now, message);
            }
            self.return_stuck_requests(now);

            // Receive new requests, revocations and the lease from the coordinator.
            self.exchange_with_coordinator(now);
            // `offer` decides for which archive ids the mover asks for work: those whose destinations have
            // passed their last periodic check.
            self.offer.start_due_probes(now);
            while let Some(attempt) = self.requests.start_next(now) {
                self.start_worker(&attempt);
            }

            if now >= next_tick || self.link.needs_report() {
                next_tick = now + TICK;
                self.send_reports(now);
            }
            if let Some(result) = self.result_if_shutdown_is_complete(now) {
                return result;
            }
            self.link.wait(self.mailbox.fd(), next_tick);
        }
    }

    fn stop_requests_if_lease_expired(&mut self, now: Mono) {
        if self.shared.lease.is_valid() {
            self.lease_lost_at = None;
            return;
        }

        let lost_at = *self.lease_lost_at.get_or_insert_with(|| {
            tracing::warn!(
                "this mover's lease has expired; its requests stop unless the coordinator renews it"
            );
            now
        });

        // A REMOVE goes back to the coordinator at once, without waiting for a renewal of the lease. After a
        // failover, the coordinator may no longer know which mover has which request. It would then let this
        // mover keep the REMOVE, even if another mover has already run it.
        let is_overdue = now.since(lost_at) >= LEASE_WAIT_TIMEOUT;
        self.requests.stop(StopReason::Returned, |item| is_overdue || item.action == Action::Remove);
    }

    /// Gives the coordinator back the requests that are stuck in an unavailable destination. Their threads
    /// are abandoned.
    fn return_stuck_requests(&mut self, now: Mono) {
        let stalled_writers = self.requests.stalled_writers(now);
        let mut stuck = Vec::new();
        for health in self.shared.archives.iter().flat_map(|served| &served.health) {
            // While this lock is held, no thread can end its call to the destination and then report to the
            // MDT.
            let mut health = health.lock();
            health.note_stalled_writers(&stalled_writers);
            stuck.extend(self.requests.abandon_stalled(now, &health.endangered_threads(now)));
        }

        for key in stuck {
            tracing::warn!(
                "returning the request {key} to the coordinator: it is stuck in an unavailable archive"
            );
            self.link.feed(Event::Abandoned { key });
        }
    }

    fn handle_message(&mut self, now: Mono, message: Message) {
        match message {
            Message::Finished(attempt, AttemptEnd::Deferred(restore)) => {
                if self.requests.finish(&attempt) {
                    self.link.shim.defer(now, restore);
                }
            }
            Message::Finished(attempt, AttemptEnd::Event(event)) => {
                let fid = attempt.item.fid;
                if self.options.abort_on_error
                    && let Event::Ended(end) | Event::Withheld(end) = &event
                    && ![0, libc::ECANCELED].contains(&end.status)
                {
                    let error = format!("stopped after the failed request for {fid} (--abort-on-error)");
                    self.begin_shutdown(now, Err(Failure::System(error)));
                }
                if self.requests.finish(&attempt) {
                    self.link.feed(event);
                }
            }
            // This message only wakes the loop. Every iteration applies the results of the probes.
            Message::Probed => {}
            Message::Signal(name) => {
                tracing::info!(target: NOTICE, "received {name}; returning unfinished requests and exiting");
                self.begin_shutdown(now, Ok(()));
            }
        }
    }

    fn exchange_with_coordinator(&mut self, now: Mono) {
        self.offer.refresh(now);
        // A mover that is stopping requests no further work.
        let archive_ids = if self.shutdown.is_none() { self.offer.archive_ids.clone() } else { None };
        self.link.shim.serve(now, archive_ids);

        for key in self.link.exchange() {
            self.requests.stop(StopReason::Revoked, |item| item.key() == key);
        }
        // Publish the lease only now, so that no worker sees the new lease without the revocations that came
        // with it.
        self.shared.lease.publish(self.link.shim.lease_until());
        self.shared.can_defer.store(self.link.shim.can_defer(), Ordering::Relaxed);

        if let Some(used) = self.link.shim.take_used_archives() {
            self.offer.adopt_unused(now, &used);
        }
        while let Some(list) = self.link.shim.take_work(now) {
            for item in list.items {
                self.accept(ActionItem { archive_id: list.archive_id, ..item });
            }
        }
    }

    fn accept(&mut self, item: ActionItem) {
        let key = item.key();
        if item.action == Action::Cancel {
            // A cancel needs no completion of its own. Completing the cancelled request also ends the cancel.
            self.requests.stop(StopReason::Cancelled, |item| item.key() == key);
        } else if self.shutdown.is_some() {
            self.link.feed(Event::Abandoned { key });
        } else {
            self.link.feed(Event::Begun { key });
            self.requests.add(Attempt::new(item, Control::new(&self.limits)));
        }
    }

    fn start_worker(&self, attempt: &Arc<Attempt>) {
        let shared = Arc::clone(&self.shared);
        let mailbox = Arc::clone(&self.mailbox);
        let own_attempt = Arc::clone(attempt);
        let work = move || {
            let end = Worker::new(&*shared, &own_attempt).run();
            mailbox.post(Message::Finished(own_attempt, end));
        };

        match spawn("worker", work) {
            Ok(thread) => _ = attempt.thread.set(thread),
            Err(error) => {
                let key = attempt.item.key();
                tracing::error!(
                    "cannot start a thread for {key}: {error}; lower max_archive and max_restore"
                );
                let end = AttemptEnd::Event(Event::Abandoned { key });
                self.mailbox.post(Message::Finished(Arc::clone(attempt), end));
            }
        }
    }

    fn send_reports(&mut self, now: Mono) {
        self.requests.sample_progress(now);

        let interval = Duration::from_secs(self.options.update_interval.into());
        // While an MDT hangs, the channel is full, and the progress reports are dropped. The coordinator's
        // keepalives prevent the requests from timing out.
        let _ = self.progress.try_send(self.requests.take_progress_due(now, interval));
        let bytes = self.requests.copied_bytes();
        let cold_restores = self.link.shim.take_deferrals();
        self.link.report(MoverReport {
            keeps_removed_copies: true,
            archived_bytes: bytes.archived,
            restored_bytes: bytes.restored,
            bytes_per_second: self.throughput.sample(now, bytes.archived + bytes.restored),
            checksum_failures: self.shared.checksum_failures.load(Ordering::Relaxed),
            repaired_copies: self.shared.repaired_copies.load(Ordering::Relaxed),
            unavailable: self.offer.unavailable.clone(),
            cold_restores,
        });
    }

    fn begin_shutdown(&mut self, now: Mono, result: Result<(), Failure>) {
        supervisor::stopping();
        self.link.is_stopping = true;
        self.requests.stop(StopReason::Returned, |_| true);
        let shim = &self.link.shim;
        let awaits_coordinator = shim.is_ready() || shim.in_flight() + shim.unacknowledged() > 0;
        self.shutdown.get_or_insert(Shutdown {
            deadline: now + SHUTDOWN_TIMEOUT,
            awaits_coordinator,
            result,
        });
    }

    fn result_if_shutdown_is_complete(&mut self, now: Mono) -> Option<Result<(), Failure>> {
        let shutdown = self.shutdown.as_ref()?;
        let is_settled = self.link.shim.is_settled() || !shutdown.awaits_coordinator;
        if !(is_settled && self.requests.is_empty()) {
            if now < shutdown.deadline {
                return None;
            }
            tracing::warn!(
                "cannot return all requests; the coordinator requeues them after its grace period"
            );
        }
        self.shutdown.take().map(|shutdown| shutdown.result)
    }
}

fn forward_signal(mailbox: Arc<Mailbox>) -> io::Result<()> {
    let runtime = coordinatool_system::runtime()?;
    let signal = {
        let _context = runtime.enter();
        service::stop()?
    };
    spawn("signals", move || mailbox.post(Message::Signal(runtime.block_on(signal))))?;
    Ok(())
}

fn start_progress_thread(shared: Arc<Shared>) -> io::Result<SyncSender<Vec<Arc<Attempt>>>> {
    let (sender, receiver) = sync_channel::<Vec<Arc<Attempt>>>(1);
    spawn("progress", move || {
        for attempt in receiver.iter().flatten() {
            Worker::new(&*shared, &attempt).report_progress();
        }
    })?;
    Ok(sender)
}
