//! Messages from other threads to the main loop, which waits in `poll`.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::event::{EventfdFlags, eventfd};

use crate::attempt::Attempt;
use crate::worker::AttemptEnd;

#[derive(Debug)]
pub(super) enum Message {
    Finished(Arc<Attempt>, AttemptEnd),
    /// A destination was probed.
    Probed,
    Signal(&'static str),
}

#[derive(Debug)]
pub(super) struct Mailbox {
    messages: Mutex<Vec<Message>>,
    wake: OwnedFd,
}

impl Mailbox {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            messages: Mutex::default(),
            wake: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        })
    }

    pub(super) fn post(&self, message: Message) {
        self.messages.lock().push(message);
        // This fails only if the counter overflows, and the descriptor is then readable anyway.
        let _ = rustix::io::write(&self.wake, &1u64.to_ne_bytes());
    }

    pub(super) fn take(&self) -> Vec<Message> {
        // Reset the counter first, so that no wakeup is lost.
        let _ = rustix::io::read(&self.wake, &mut [0; 8]);
        std::mem::take(&mut self.messages.lock())
    }

    /// Returns a descriptor that is readable while there are messages.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }
}
