//! Lets the simulated movers run the shipped checks of [`coordinatool_mover_link::guards`] on the MDT model.

use std::cell::RefCell;
use std::io;

use coordinatool_base::time::Mono;
use coordinatool_mover_link::guards::{self, FileHsmState, HsmFile, LoggedRequest, SearchBudget};
use lustre_sim::mdt::{Action, Answer, Call, ClientId, Cred, Effect, FileSystem, StateSet, Time};
use lustreapi_sys::Fid;

/// A file as one client sees it. Its calls take no time, so its MDT must be up.
pub(crate) struct ModelFile<'a> {
    fs: RefCell<&'a mut FileSystem>,
    effects: RefCell<&'a mut Vec<Effect>>,
    now: Time,
    client: ClientId,
    fid: Fid,
}

impl<'a> ModelFile<'a> {
    pub(crate) fn new(
        fs: &'a mut FileSystem,
        effects: &'a mut Vec<Effect>,
        now: Time,
        client: ClientId,
        fid: Fid,
    ) -> Self {
        Self { fs: fs.into(), effects: effects.into(), now, client, fid }
    }

    pub(crate) fn call(&self, call: Call) -> io::Result<Answer> {
        let mut effects = self.effects.borrow_mut();
        let result = self.fs.borrow_mut().call(self.now, self.client, &Cred::root(), call, &mut effects);
        let result = result.unwrap_or_else(|| unreachable!("the MDT of {} is down", self.fid));
        result.map_err(|errno| io::Error::from_raw_os_error(errno.0.into()))
    }

    /// Makes the check at the beginning of a REMOVE. Returns an errno, or 0.
    pub(crate) fn prevent_release(&self) -> i32 {
        match guards::prevent_release(self).map_err(|error| error.errno()) {
            // The movers skip the check for a deleted file.
            Ok(()) | Err(libc::ENOENT) => 0,
            Err(errno) => errno,
        }
    }

    /// Makes the check before the success of an ARCHIVE or a REMOVE is reported. Returns an errno, or 0.
    pub(crate) fn confirm_request(&self) -> i32 {
        match guards::confirm_request(self, &SearchBudget::default(), || Mono(self.now.mono)) {
            Ok(()) => 0,
            Err(error) => error.raw_os_error().unwrap_or(libc::EIO),
        }
    }

    fn change_flags(&self, set: u32, clear: u32) -> io::Result<()> {
        let set = StateSet { set: set.into(), clear: clear.into(), archive_id: None };
        self.call(Call::StateSet { fid: self.fid, set }).map(drop)
    }
}

impl HsmFile for ModelFile<'_> {
    fn state(&self) -> io::Result<FileHsmState> {
        match self.call(Call::StateGet { fid: self.fid })? {
            Answer::State(state) => Ok(FileHsmState { flags: state.flags, archive_id: state.archive_id }),
            other => unreachable!("the MDT answers a state query with {other:?}"),
        }
    }

    fn set_flags(&self, flags: u32) -> io::Result<()> {
        self.change_flags(flags, 0)
    }

    fn clear_flags(&self, flags: u32) -> io::Result<()> {
        self.change_flags(0, flags)
    }

    fn archived_version(&self) -> io::Result<u64> {
        Ok(self.fs.borrow().file(self.fid).map_or(0, |file| file.archived_version))
    }

    fn first_request(&self) -> io::Result<LoggedRequest> {
        // A mover cannot open a deleted file, so it never asks for that file's requests.
        self.flags()?;

        let Answer::Action(current) = self.call(Call::CurrentAction { fid: self.fid })? else {
            unreachable!("the MDT answers with the current action");
        };
        Ok(match current.action {
            Some(Action::Archive) => LoggedRequest::Archive,
            Some(Action::Restore | Action::Remove) => LoggedRequest::Other,
            Some(Action::Cancel) | None => LoggedRequest::None,
        })
    }
}
