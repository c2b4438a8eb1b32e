//! Compares what is known here with what the MDTs list.
//!
//! A listing goes to the core in steps, whoever hands it in: a command that is run at intervals ([`periodic`]), or an
//! administrator, perhaps from another thread. [`Intake::begin`] says what it is; [`super::shell::Shell::reconcile`] begins;
//! [`Feed`] makes steps of its bytes, which go to [`super::shell::Shell::reconcile_step`].

pub mod command;
pub mod periodic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::reconcile::{Adopt, Listing};
use coordinatool_lustre::feed::Feed;
use coordinatool_lustre::health::Health;
use coordinatool_lustre::link::CurrentMount;
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::tunables::{Remark, Tunables};
use lustreapi_sys::Fid;
use parking_lot::Mutex;
use tokio::sync::watch;

/// What lists the requests of the MDTs, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The command's words; none for no command.
    pub command: Vec<String>,
    /// From one run to the next; zero for one run only, at the start.
    pub interval: Duration,
    /// How long it may take.
    pub timeout: Duration,
    /// What may be adopted.
    pub adopt: Whose,
}

/// Whose requests may be adopted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whose {
    /// Nobody's.
    None,
    /// Those that were given to this client mount.
    Own,
    /// Everybody's: there is no other copytool on this file system.
    All,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            command: Vec::new(),
            interval: Duration::from_secs(3600),
            timeout: Duration::from_secs(300),
            adopt: Whose::Own,
        }
    }
}

impl Whose {
    /// What that means on this mount.
    pub fn on(self, mount: Option<&Mount>) -> Adopt {
        match (self, mount) {
            (Self::None, _) | (_, None) => Adopt::Nothing,
            (Self::All, Some(_)) => Adopt::All,
            (Self::Own, Some(mount)) => match mount.uuid() {
                Ok(uuid) => Adopt::Agent(uuid.into()),
                Err(error) => {
                    tracing::warn!(
                        "the uuid of this client cannot be read, so requests that only the MDT knows are not adopted: \
                         {error} (`reconcile_adopt all` adopts them, where no other copytool is registered)"
                    );
                    Adopt::Nothing
                }
            },
        }
    }
}

/// What whoever hands in a listing needs.
#[derive(Debug, Clone)]
pub struct Intake {
    fsname: Arc<str>,
    mount: Option<CurrentMount>,
    settings: watch::Receiver<Settings>,
    /// What the MDTs are set to, as far as anybody said.
    mdts: Arc<Mutex<Tunables>>,
    /// When an MDT last listed no registered copytool.
    no_agent_at: Arc<Mutex<Option<Instant>>>,
    sequences: Arc<Sequences>,
}

/// On which MDTs sequences of FIDs are. They stay there.
#[derive(Debug, Default)]
struct Sequences {
    known: Mutex<BTreeMap<u64, u32>>,
    /// Held while Lustre is asked; counts how often it was.
    asking: Mutex<u64>,
}

/// Sequences that are remembered. One is some 100,000 files of one client.
const MOST_SEQUENCES: usize = 100_000;

impl Intake {
    /// For this file system.
    pub fn new(fsname: &str, mount: Option<CurrentMount>, settings: watch::Receiver<Settings>) -> Self {
        Self {
            fsname: fsname.into(),
            mount,
            settings,
            mdts: Arc::default(),
            no_agent_at: Arc::default(),
            sequences: Arc::default(),
        }
    }

    /// Begins a listing: of some MDTs, whose requests may be adopted as configured. Asks the kernel for a name and reads a
    /// file, but waits for no MDT.
    pub fn begin(&self, source: &str) -> (Listing, Feed) {
        let whose = self.settings.borrow().adopt;
        let listing = Listing { source: source.to_owned(), all_mdts: false, adopt: self.adopt(whose) };
        (listing, Feed::new(&self.fsname))
    }

    /// What may be adopted where somebody says so for one listing. Asks and reads as [`Intake::begin`] does.
    pub fn adopt(&self, whose: Whose) -> Adopt {
        whose.on(self.mount.as_ref().map(CurrentMount::get).as_deref())
    }

    /// Takes note of what MDTs are set to, and says once in the log what looks wrong. Returns how often requests are to be kept
    /// alive.
    pub fn learn(&self, found: &Tunables) -> Option<Duration> {
        if found.mdts().values().any(|mdt| mdt.agents == Some(0)) {
            *self.no_agent_at.lock() = Some(Instant::now());
            self.mount.iter().for_each(CurrentMount::doubt);
        }
        let mut known = self.mdts.lock();
        let before = known.clone();
        known.merge(found);
        for remark in known.remarks(&before) {
            tracing::warn!("{remark}");
        }
        known.shortest_timeout()
    }

    /// What may keep MDTs from handing out requests: it is known where they or their settings were listed. `given` says how many
    /// each has handed to us that have not ended.
    pub fn obstacles(&self, given: &BTreeMap<u32, u64>) -> Vec<Remark> {
        let mut obstacles = self.mdts.lock().obstacles(given);
        let listed_at = *self.no_agent_at.lock();
        if self.health().registered_at > listed_at {
            obstacles.retain(|remark| !matches!(remark, Remark::NoAgent(_)));
        }
        obstacles
    }

    /// The state of the registration and of the guard against a second daemon.
    pub(crate) fn health(&self) -> Health {
        self.mount.as_ref().map(|mount| mount.health().clone()).unwrap_or_default()
    }

    /// Asks Lustre on which MDTs these sequences of FIDs are. Waits while an MDT is away that has to say so; others do not ask
    /// meanwhile.
    pub fn find_mdts(&self, sequences: &BTreeSet<u64>) {
        let (Some(mount), Some(mut asking)) = (&self.mount, self.sequences.asking.try_lock()) else { return };
        let mount = mount.get();
        for &seq in sequences {
            if !self.sequences.known.lock().contains_key(&seq)
                && let Ok(mdt) = mount.mdt_of(Fid::new(seq, 1, 0))
            {
                let mut known = self.sequences.known.lock();
                if known.len() >= MOST_SEQUENCES {
                    known.clear();
                }
                known.insert(seq, mdt);
            }
        }
        *asking += 1;
    }

    /// Where these sequences are, as far as it is known.
    pub fn known_mdts(&self, sequences: &BTreeSet<u64>) -> BTreeMap<u64, u32> {
        let known = self.sequences.known.lock();
        sequences.iter().filter_map(|seq| Some((*seq, *known.get(seq)?))).collect()
    }

    /// What its MDT still has to do for a file, and whether a copytool was told. Waits while the MDT is away.
    pub fn action_of(&self, fid: Fid) -> Option<(Action, bool)> {
        self.mount.as_ref()?.get().action_of(fid).ok().flatten()
    }

    /// Name of the file system.
    pub fn fsname(&self) -> &str {
        &self.fsname
    }
}
