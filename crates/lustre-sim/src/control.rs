//! Control commands for the embedded Lustre's server, which `lustre-sim` sends as JSON. A real Lustre has no
//! equivalent.

use serde::{Deserialize, Serialize};

use crate::storage::{OstSettings, OstUsage, Placement, Pool};

/// A control command. Each variant documents the descriptors that must be sent with it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case")]
pub enum Command {
    /// Returns the [`Status`] of the agents, their pipes, the MDTs and the clock.
    Status,
    /// Returns the history of every request on all MDTs: `{"entries": [...], "strays": [...]}`.
    Ledger,
    /// Returns the served calls as a list of [`CallRecord`], oldest first.
    Calls,
    /// Returns the output of `lctl get_param PATTERN`.
    GetParam {
        /// `*` matches any characters except a dot.
        pattern: String,
    },
    /// Sets parameters like `lctl set_param PATTERN=VALUE`.
    SetParam {
        /// `*` matches any characters except a dot.
        pattern: String,
        value: String,
        /// Also apply the value whenever an MDT starts (`-P`). The command then never fails.
        #[serde(default)]
        permanent: bool,
    },
    /// Returns the files of the parameters as a list of [`crate::mdt::ParamFile`].
    ParamFiles,
    /// Stops an MDT. Calls to it block until it starts again.
    StopMdt { index: u32 },
    /// Stops an MDT, and undoes its last successful restore, as a crash before that restore's commit does.
    CrashInRestore { index: u32 },
    /// Starts an MDT.
    StartMdt { index: u32 },
    /// Places new files below a directory (the first descriptor) on this MDT.
    DirectoryMdt { index: u32 },
    /// Assigns a FID to a file (the first descriptor) that has none yet. Returns the FID.
    Adopt {
        /// A FID such as `[0x200000402:0x1d:0x0]`, or `None` for the next free FID.
        fid: Option<String>,
    },
    /// Simulates a read of a file (the first descriptor), which restores a released file. The reply is sent
    /// once the file's data is available.
    Access,
    /// Waits until a condition holds. Fails with ETIMEDOUT after the timeout.
    Wait { until: Until, timeout_ms: u64 },
    /// Writes each agent's last action list to its pipe again.
    Redeliver,
    /// Gives each plain file that exists now, including volatile files, the layout generation 65535 in the replies of its MDT.
    /// Lustre 2.15.8 does that to a file whose creation a client replays (`lov_fix_ea_for_replay`).
    ReplayCreations,
    /// Keeps the STRICT size of each file that is released now, even after its restore. Lustre 2.15.8 does that if the file is
    /// immutable or append-only during the restore (`mdt_lsom_downgrade`, `mdd_xattr_sanity_check`).
    KeepStrictSizes,
    /// Evicts a client.
    Evict {
        /// The client's UUID, as shown in `hsm.agents`.
        uuid: String,
        /// The MDT that evicts the client, or `None` for all MDTs.
        mdt: Option<u32>,
    },
    /// Cuts a client's host off from the MDTs. An MDT that sends it an action list waits for the reply, and sends nothing
    /// to other copytools, until [`Command::Unmount`] evicts the client. The client's own calls are not affected, so stop
    /// or kill its processes next.
    Silence {
        /// The client's UUID, as shown in `hsm.agents`.
        uuid: String,
    },
    /// Unmounts a client. Its copytool's pipe receives a shutdown message and is closed.
    Unmount {
        /// The client's UUID, as shown in `hsm.agents`.
        uuid: String,
    },
    /// Advances the clock.
    Advance { seconds: u64 },
    /// Replaces the fault settings.
    Faults(Faults),
    /// Checks all files and registrations for changes now. The server also does this many times per second.
    Sync,
    /// Registers a changelog user, and returns its full name.
    RegisterChangelogUser { mdt: u32, name: Option<String> },
    /// Removes a changelog user, given as `clN` or by name, and returns its number.
    DeregisterChangelogUser { mdt: u32, user: String },
    /// Returns the bytes that `lfs changelog` prints for a changelog device (the first descriptor).
    PrintChangelog { first: u64, last: u64 },
    /// Returns the [`Storage`].
    Storage,
    /// Changes the size, fullness or health of an OST.
    SetOst { index: u32, settings: OstSettings },
    /// Creates an empty pool.
    CreatePool { pool: String },
    /// Adds an OST to a pool.
    AddToPool { pool: String, ost: u32 },
    /// Returns the [`crate::storage::Layout`] of a file (the first descriptor).
    Layout,
    /// Changes the layout of a file (the first descriptor), and returns the [`LayoutOutcome`].
    ChangeLayout { change: LayoutChange },
    /// Stops the server.
    Shutdown,
}

/// The OSTs, in the order of their indexes, and the pools.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Storage {
    pub fsname: String,
    pub osts: Vec<OstUsage>,
    pub pools: Vec<Pool>,
    /// See [`crate::mdt::Behaviour::lfs_of_2_15`].
    pub lfs_of_2_15: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LayoutChange {
    /// Places a new file, or sets the default of a directory.
    Set(Placement),
    /// Stores these bytes as the file's `lustre.lov`. This can give a file a Data-on-MDT component, for
    /// example.
    SetBytes(Vec<u8>),
    Extend(Placement),
    Resync,
    Split {
        mirror_id: u16,
    },
    Migrate {
        placement: Placement,
        blocks_writers: bool,
    },
}

impl LayoutChange {
    pub fn placement(&self) -> Option<&Placement> {
        match self {
            Self::Set(placement) | Self::Extend(placement) | Self::Migrate { placement, .. } => {
                Some(placement)
            }
            Self::SetBytes(_) | Self::Resync | Self::Split { .. } => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub enum LayoutOutcome {
    Done,
    /// The pool or the OST does not exist.
    InvalidPlacement,
    NotMirrored,
    NoSuchMirror,
    /// A process has the file open for writing.
    Busy,
    Released,
}

/// Faults to inject into the delivery of action lists to copytools.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Faults {
    /// The number of upcoming lists to deliver twice, as if the reply was lost and the MDT resent the list.
    pub deliver_twice: u32,
    /// The number of upcoming lists to drop. The MDT gets EIO, and the requests stay WAITING.
    pub fail_deliveries: u32,
    /// The delay before each list is written to the pipe.
    pub delay_ms: u64,
}

/// Conditions of [`Command::Wait`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Until {
    /// All these files have the `HS_*` flags in `set` and none of those in `clear`.
    State {
        fids: Vec<String>,
        /// Flags that must be set.
        set: u32,
        /// Flags that must not be set.
        clear: u32,
    },
    /// Every request has completed, and there were at least `at_least` requests, counting cancels.
    Ended { at_least: usize },
    /// At least `at_least` requests are STARTED.
    Started { at_least: usize },
    /// At least `at_least` agents are registered on MDT 0.
    Agents { at_least: usize },
    /// No agent is registered.
    NoAgents,
    /// At least `at_least` calls with this name have been served.
    Calls {
        /// A name as in [`CallRecord::name`].
        name: String,
        at_least: usize,
    },
}

/// One ioctl or `OP_*` operation that the server has served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallRecord {
    /// The calling process.
    pub pid: u32,
    /// `CT_START`, `CT_STOP`, `COPY_START`, `PROGRESS`, ...
    pub name: String,
    /// The FID in the call's argument, if any.
    pub fid: Option<String>,
    /// The cookie in the call's argument, if any.
    pub cookie: Option<u64>,
    /// A non-negative result, or a negative errno.
    pub result: i32,
}

/// The reply to [`Command::Status`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    pub fsname: String,
    pub mdts: Vec<MdtStatus>,
    /// The known clients and the state of their copytools.
    pub clients: Vec<ClientStatus>,
    /// The number of files that have a FID.
    pub files: usize,
    /// The number of calls that await a reply: blocked readers, and calls to an MDT that is down.
    pub blocked_calls: usize,
    /// The restores that have ended with a replayed volatile file. The readers of a real Lustre would not get their data.
    pub wrapped_layouts: usize,
    /// The simulated wall clock, in seconds since the epoch.
    pub wall: i64,
    pub faults: Faults,
}

/// The state of one MDT.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MdtStatus {
    /// A name such as `testfs0-MDT0000`.
    pub name: String,
    pub up: bool,
    /// The coordinator's state: `enabled`, `disabled` or `stopped`.
    pub coordinator: String,
}

/// The state of one client.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClientStatus {
    pub client: u32,
    pub uuid: String,
    /// The client's mount point, if known.
    pub mount: Option<String>,
    /// Whether a copytool is registered.
    pub registered: bool,
    /// The number of action lists not yet written to the copytool's pipe. A full pipe may block the first
    /// one.
    pub queued_lists: usize,
    /// Whether the writer thread is blocked because the pipe is full.
    pub pipe_full: bool,
}
