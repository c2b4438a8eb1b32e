//! The connections for reading. Their number does not depend on the number of rules and MDTs, which bounds
//! the memory of SQLite's caches and keeps far below PostgreSQL's default limit of 100 connections.

use parking_lot::{Condvar, FairMutex, Mutex};

use crate::backend::{Backend, Connection, Result};

const MAX_READERS: usize = 16;

#[derive(Default)]
pub(crate) struct Pool {
    /// Held while waiting, so that threads get their connections in the order of arrival.
    turn: FairMutex<()>,
    state: Mutex<State>,
    returned: Condvar,
}

#[derive(Default)]
struct State {
    idle: Vec<Box<dyn Connection>>,
    in_use: usize,
}

impl Pool {
    pub(crate) fn with<T>(
        &self,
        backend: &dyn Backend,
        read: impl FnOnce(&mut dyn Connection) -> Result<T>,
    ) -> Result<T> {
        let connection = self.acquire().map_or_else(|| backend.connect(), Ok);
        let result = connection.and_then(|mut connection| Ok((read(&mut *connection)?, connection)));
        let mut state = self.state.lock();
        state.in_use -= 1;
        self.returned.notify_one();
        // If the server has restarted, the idle connections are broken too.
        let (value, connection) = result.inspect_err(|_| state.idle.clear())?;
        state.idle.push(connection);
        Ok(value)
    }

    /// Returns `None` if the caller should open a new connection.
    fn acquire(&self) -> Option<Box<dyn Connection>> {
        let _turn = self.turn.lock();
        let mut state = self.state.lock();
        self.returned.wait_while(&mut state, |state| state.in_use == MAX_READERS);
        state.in_use += 1;
        state.idle.pop()
    }
}
