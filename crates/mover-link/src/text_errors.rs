//! The calls of the preload library, with their errors as text.

use std::ops::ControlFlow;

use coordinatool_hsm_protocol::shim::Event;

use crate::{Config, Connection, Log, Servers};

impl Servers {
    /// See [`Self::from_config`].
    pub fn new(config: &Config, log: Log) -> Result<Self, String> {
        Self::from_config(config, log).map_err(|error| error.to_string())
    }

    /// See [`Self::start_connection`].
    pub fn connect(&mut self, conn: u64, server: usize) -> Result<Connection, String> {
        self.start_connection(conn, server).map_err(|error| error.to_string())
    }
}

impl Connection {
    /// See [`Self::receive`].
    pub fn read(
        &mut self,
        buffer: &mut [u8],
        feed: impl FnMut(Event<'_>) -> ControlFlow<()>,
    ) -> Result<bool, String> {
        self.receive(buffer, feed).map_err(|error| error.to_string())
    }

    /// See [`Self::send_queued`].
    pub fn flush(&mut self) -> Result<(), String> {
        self.send_queued().map_err(|error| error.to_string())
    }
}
