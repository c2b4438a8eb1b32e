//! The MDT's HSM coordinator and the HSM state of its files, as a pure state machine.
//!
//! [`Mdt`] is one metadata target. It holds its files' HSM states, the request log (`hsm/actions`), the
//! active requests (`hsm/active_requests`) and the registered copytools (`hsm/agents`). It models the
//! coordinator's passes over the log, progress reports, completions, cancels, timeouts and restarts.
//! [`FileSystem`] combines several MDTs as a client sees them: it routes calls by FID, splits requests, and
//! registers a copytool on all MDTs or on none.
//!
//! The model takes events with the current time and produces effects:
//!
//! ```
//! use lustre_sim::mdt::{Answer, Call, CallId, ClientId, Cred, FileSystem, FsConfig, FsEvent, NewFile, Time};
//!
//! let now = Time { mono: 0, wall: 1_795_216_572 };
//! let mut fs = FileSystem::new(FsConfig::default(), now);
//! let mut effects = Vec::new();
//! let client = ClientId(1);
//! fs.handle(now, FsEvent::Mount { client, uuid: "2acc20bf".into() }, &mut effects);
//! let create = Call::Create { mdt: 0, file: NewFile::default() };
//! let reply = fs.call(now, client, &Cred::root(), create, &mut effects);
//! assert!(matches!(reply, Some(Ok(Answer::Fid(_)))));
//! ```
//!
//! The rules come from Lustre's source, which is cited where each rule is applied, and from the output of a
//! real Lustre 2.17.57. The model makes these simplifications:
//! - The layout lock of a restore only blocks readers. There are no other lock conflicts.
//! - A request's owner and group are the ones given at creation. There are no directories, modes or quotas.
//! - Writing to the request log never fails. As in Lustre, a new catalog entry begins after 64767 records.

mod agent;
mod config;
mod control;
mod coordinator;
mod errno;
mod event;
mod file;
mod file_calls;
mod fs;
mod ledger;
mod log;
mod machine;
mod param;
mod pass;
mod print;
mod progress;
mod request;
mod running;
mod time;

pub use agent::Agent;
pub use config::{Behaviour, FsConfig, MdtConfig};
pub use control::CdtState;
pub use errno::Errno;
pub use event::{
    Action, Answer, Call, CallId, ClientId, CopyEnd, CopyStart, Cred, CurrentAction, DeliveryId, Effect,
    Event, Extent, HsmState, NewFile, Outcome, Progress, StateSet, UserRequest,
};
pub use file::File;
pub use fs::{FileSystem, FsEvent, ROOT_FID, directory_sequence, mdt_index_of, param_matches};
pub use ledger::{End, Ledger, LedgerEntry, Stray};
pub use log::{LogIndex, Record, RecordStatus};
pub use machine::Mdt;
pub use param::{ParamFile, Params, Policy};
pub use print::{lctl_get_param, lfs_hsm_action, lfs_hsm_state};
pub use running::Running;
pub use time::Time;
