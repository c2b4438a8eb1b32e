//! Limits the number of commands that run at the same time.

use std::sync::{Arc, Weak};

use crate::protocol::{Refusal, RefusalKind};

const MAX_COMMANDS: usize = 16;
const MAX_COMMANDS_PER_USER: usize = 2;

/// Counts a command against the limits until all clones of this `Slot` are dropped. Work that can outlast the
/// command's connection, such as a call to a hung mount, must keep a clone.
#[derive(Debug, Clone)]
pub struct Slot(Arc<u32>);

impl Slot {
    pub fn uid(&self) -> u32 {
        *self.0
    }
}

#[derive(Debug, Default)]
pub(crate) struct Slots(Vec<Weak<u32>>);

impl Slots {
    pub(crate) fn take(&mut self, uid: u32) -> Result<Slot, Refusal> {
        self.0.retain(|slot| slot.strong_count() > 0);
        let of_user = self.0.iter().filter_map(Weak::upgrade).filter(|owner| **owner == uid).count();
        if of_user >= MAX_COMMANDS_PER_USER {
            return Err(RefusalKind::Busy.because(format!(
                "you are already running {MAX_COMMANDS_PER_USER} commands; try again when one has ended"
            )));
        }
        if self.0.len() >= MAX_COMMANDS {
            return Err(RefusalKind::Busy.because("too many users are running commands; try again later"));
        }

        let slot = Arc::new(uid);
        self.0.push(Arc::downgrade(&slot));
        Ok(Slot(slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_and_all_users_have_a_limit() {
        let mut slots = Slots::default();
        let mut taken: Vec<Slot> = (0..100).filter_map(|_| slots.take(1).ok()).collect();
        assert_eq!(taken.len(), MAX_COMMANDS_PER_USER);
        taken.extend((2..100).filter_map(|uid| slots.take(uid).ok()));
        assert_eq!(taken.len(), MAX_COMMANDS);

        let clone = taken.remove(0).clone();
        assert_eq!(slots.take(1).unwrap_err().kind, RefusalKind::Busy);
        drop(clone);
        assert!(slots.take(1).is_ok());
    }
}
