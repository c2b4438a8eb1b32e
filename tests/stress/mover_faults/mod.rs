//! `coordinatool-mover` under random faults.
//!
//! Each round submits a request for every file, injects one fault while they run, waits for their results, and
//! then compares Lustre and the stored copies with the content that the test wrote.

mod checker;
mod faults;
mod storage;
mod users;

use std::collections::BTreeMap;
use std::time::Duration;

use harness::{Daemon, Mover, MoverSettings, Random, Settings, Testbed, TestbedSettings};

use self::faults::FAULTS;
use self::storage::{ARCHIVES, Storage};
use self::users::UserFile;

const FILES: usize = 12;
/// The MDT's ledger grows with every request, so a long run uses several test beds.
const ROUNDS_PER_TESTBED: usize = 50;
/// About the duration of a round's transfers at the movers' bandwidth limit.
const MAX_FAULT_DELAY_MS: u64 = 300;

/// How often each event occurred.
type Tally = BTreeMap<String, u64>;

struct Run<'a> {
    bed: &'a Testbed,
    random: &'a mut Random,
    tally: &'a mut Tally,
    movers: [Mover<'a>; 2],
    storage: Storage,
    files: Vec<UserFile>,
}

impl Run<'_> {
    fn count(&mut self, event: impl Into<String>) {
        *self.tally.entry(event.into()).or_default() += 1;
    }

    fn round(&mut self, fault: Option<faults::Fault>) {
        println!("round with the fault {fault:?}");
        for file in &mut self.files {
            file.prepare(self.bed, self.random);
        }
        self.files.iter().for_each(|file| file.submit(self.bed));
        if let Some(fault) = fault {
            self.bed.wait("a request has started", || self.running_requests() > 0 || self.is_idle());
            std::thread::sleep(Duration::from_millis(self.random.below(MAX_FAULT_DELAY_MS)));
            if self.running_requests() > 0 {
                self.count("faults while requests were running");
            }
            self.count(format!("fault {fault:?}"));
            self.inject(fault);
        }
        self.bed.wait("all requests have completed", || self.is_idle());
        self.check(fault.is_some());
    }

    fn running_requests(&self) -> usize {
        self.bed.lustre().active_requests(0).matches("fid=").count()
    }

    fn is_idle(&self) -> bool {
        let client = self.bed.lustre().client();
        self.files.iter().all(|file| client.action(&file.path).unwrap().1 == lustreapi_sys::abi::HUA_NONE)
    }
}

#[test]
fn random_faults_never_restore_wrong_data_or_lose_a_copy() {
    let mut random = Random::new(harness::seed("COORDINATOOL_MOVER_SEED"));
    let count = std::env::var("COORDINATOOL_MOVER_FAULTS").map_or(FAULTS.len(), |text| text.parse().unwrap());
    let mut faults: Vec<_> = FAULTS.into_iter().cycle().take(count).collect();
    faults.sort_by_cached_key(|_| random.below(u64::MAX));
    let mut tally = Tally::new();
    for faults in faults.chunks(ROUNDS_PER_TESTBED) {
        let bed = TestbedSettings::new("mover-faults").mounts(3).start();
        let Some(storage) = Storage::start(bed.directory(), bed.mount(0)) else { return };
        let settings = Settings::new().line("archive_pause_ms 100").line("quarantine_ms 100");
        let _daemon = Daemon::start(&bed, &settings.line(storage.configuration()));
        let mover = |mount| MoverSettings::new(&bed, &format!("mover{mount}"), mount).native().root("");
        // Archive 3 has both destinations.
        assert!(mover(1).archives(&[3]).argument("--adopt").command(&bed).status().unwrap().success());
        // The bandwidth limit makes requests last long enough to meet a fault, and the memory limit makes
        // them compete for buffers.
        let movers =
            [1, 2].map(|mount| mover(mount).argument("--bandwidth=40M").argument("--memory=32M").start(&bed));
        let files =
            (0..FILES).map(|index| UserFile::create(&bed, index % ARCHIVES.len(), &mut random)).collect();
        let mut run = Run { bed: &bed, random: &mut random, tally: &mut tally, movers, storage, files };
        run.round(None);
        faults.iter().for_each(|fault| run.round(Some(*fault)));
        run.round(None);
    }
    println!("{tally:#?}");
    assert!(tally.contains_key("Restore succeeded") && tally.contains_key("Archive succeeded"));
}
