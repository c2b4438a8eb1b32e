//! Two daemons, three redis servers with Sentinel and two movers, each on its own host in a network namespace.
//! Random kills, pauses and partitions hit them under load. The MDTs' ledger and the movers' journal give the
//! verdict.
//!
//! `COORDINATOOL_FAILOVER_FAULTS` sets the number of faults, and `COORDINATOOL_FAILOVER_SEED` the random seed.

mod checker;
mod faults;
mod site;
mod users;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use harness::ledger::Entry;
use harness::{Lan, Random, TestbedSettings, skip, wait_limit};

use self::faults::{Fault, Faults};
use self::site::{HOSTS, Site};
use self::users::Users;

/// The faults of one burst overlap. Removes are held after many faults, so the next burst waits until they are
/// dispatched again.
const FAULTS_PER_BURST: usize = 6;
/// How long slow requests take at the start of a burst. A takeover fits into this time, but a mover's lease
/// does not expire.
const SLOW_REQUEST_TIME: Duration = Duration::from_secs(2);
const STEP_INTERVAL: Duration = Duration::from_millis(100);

struct Run<'bed> {
    site: Site<'bed>,
    users: Users<'bed>,
    faults: Faults,
    random: Random,
    /// When the gate lets the slow requests continue.
    gate_opens: Option<Instant>,
}

impl Run<'_> {
    /// Runs the users and ends the faults that are due, until `is_done` returns `true`.
    fn work_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        // After a burst, the Sentinels can need several elections.
        let deadline = Instant::now() + wait_limit() * 2;
        while !is_done(self) {
            assert!(Instant::now() < deadline, "timed out waiting for: {what}\n{}", self.state());
            if self.gate_opens.take_if(|at| *at <= Instant::now()).is_some() {
                self.site.open_gate();
            }
            self.faults.end_due(&mut self.site);
            self.users.step();
            std::thread::sleep(STEP_INTERVAL);
        }
    }

    fn state(&self) -> String {
        format!("unfinished files: {}\n{}", self.users.unfinished(), self.site.describe_daemons())
    }

    fn burst(&mut self, count: usize) {
        self.work_until("a daemon dispatches removes and has a standby", |run| run.site.is_healthy());
        self.site.close_gate();
        let removes = self.site.running_removes();
        self.users.remove_slowly();
        // Limit the wait, because under load a daemon can start a new term and hold removes again.
        let limit = Instant::now() + SLOW_REQUEST_TIME / 2;
        self.work_until("a remove is running", |run| {
            run.site.running_removes() > removes || limit < Instant::now()
        });
        self.gate_opens = Some(Instant::now() + SLOW_REQUEST_TIME);
        for number in 0..count {
            let choices = if number == 0 { Fault::TAKEOVERS } else { Fault::ALL };
            self.work_until("a fault is possible", |run| {
                let fault = choices[run.random.below(choices.len() as u64) as usize];
                run.faults.inject(fault, &mut run.site, &mut run.random)
            });
            let next = Instant::now() + Duration::from_millis(self.random.below(1200));
            self.work_until("the next fault is due", |_| next <= Instant::now());
        }
        self.work_until("the faults have ended", |run| run.faults.have_ended() && run.gate_opens.is_none());
    }
}

#[test]
fn random_faults_lose_no_request_and_repeat_no_remove() {
    let count: usize = std::env::var("COORDINATOOL_FAILOVER_FAULTS")
        .map_or(FAULTS_PER_BURST, |text| text.parse().expect("COORDINATOOL_FAILOVER_FAULTS is a number"));
    let random = Random::new(harness::seed("COORDINATOOL_FAILOVER_SEED"));
    // Released Lustre versions keep the registration of a killed daemon, and lose the requests that they send there.
    let bed = TestbedSettings::new("failover").released().start();
    let lan = match Lan::start(&bed, HOSTS) {
        Ok(lan) => lan,
        Err(reason) => return skip(&reason),
    };
    let site = Site::start(&bed, lan);
    let mut run = Run { site, users: Users::new(&bed), faults: Faults::new(), random, gate_opens: None };
    for done in (0..count).step_by(FAULTS_PER_BURST) {
        run.burst(FAULTS_PER_BURST.min(count - done));
    }

    run.users.wind_down();
    let deadline = Instant::now() + wait_limit();
    run.work_until("all requests have completed", |run| {
        // Read the ledger only when all else is idle, because it is large. Only the ledger has the requests
        // that an MDT has not sent yet.
        let is_idle = run.users.are_finished() && bed.lustre().no_active_requests();
        (is_idle && bed.lustre().ledger().iter().all(Entry::has_ended)) || deadline < Instant::now()
    });
    let ledger = bed.lustre().ledger();
    let journal = run.site.journal();
    let violations = checker::violations(&ledger, &journal, &run.site.killed_movers);
    for violation in &violations {
        println!("safety violation: {violation}");
    }
    let mut requests: BTreeMap<(&str, String), usize> = BTreeMap::new();
    for entry in &ledger {
        *requests.entry((&entry.action, format!("{:?}", entry.status))).or_default() += 1;
    }
    println!("faults: {:?}\nrequests: {requests:?}", run.faults.counts());
    println!("begun more than once: {:?}\nterms: {}", checker::repeated(&journal), run.site.terms());
    assert!(
        violations.is_empty() && run.users.are_finished(),
        "{} violations\n{}",
        violations.len(),
        run.state()
    );
    assert!(count == 0 || run.site.terms() > 1, "no fault has caused a takeover");
}
