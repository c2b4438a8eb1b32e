//! The interface that SQLite and PostgreSQL implement.

use crate::encoding::Damaged;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Database(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("it is damaged; restore a backup, or move it away so that the engine builds a new index")]
    Damaged,
    #[error("it does not exist yet; start coordinatool-policy to create it")]
    Missing,
    #[error("the database has tables of another program; use an empty database")]
    Foreign,
    #[error("its format version {0} is not supported; upgrade coordinatool-policy")]
    Version(i64),
    #[error("it has an older format; restart coordinatool-policy to upgrade it")]
    NotUpgraded,
    #[error("only the active engine may make this change")]
    NotActive,
    #[error("another connection holds the engine's lock")]
    Locked,
    #[error("another engine has taken over")]
    Superseded,
}

impl From<Damaged> for Error {
    fn from(_: Damaged) -> Self {
        Self::Damaged
    }
}

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Value<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
    Text(&'a str),
}

/// One result of a query.
pub(crate) trait Columns {
    fn integer(&self, column: usize) -> Result<i64>;
    fn bytes(&self, column: usize) -> Result<&[u8]>;
    fn text(&self, column: usize) -> Result<&str>;
}

pub(crate) type Sink<'a> = &'a mut dyn FnMut(&dyn Columns) -> Result;

/// SQL that differs between the databases.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Dialects {
    pub sqlite: &'static str,
    #[cfg_attr(not(feature = "postgresql"), expect(dead_code))]
    pub postgresql: &'static str,
}

/// The columns `fid`, `parent` and `data` of the table `entries`.
pub(crate) type EncodedRow = [Vec<u8>; 3];

/// Parameters must first occur in the order `$1`, `$2`, ..., because SQLite numbers them by occurrence.
pub(crate) trait Connection: Send {
    fn choose(&self, sql: Dialects) -> &'static str;

    /// Runs several statements without parameters.
    fn script(&mut self, sql: &str) -> Result;

    /// Returns the number of changed rows.
    fn execute(&mut self, sql: &'static str, parameters: &[Value<'_>]) -> Result<u64>;

    fn query(&mut self, sql: &'static str, parameters: &[Value<'_>], sink: Sink<'_>) -> Result;

    /// Runs a statement for many sets of parameters, which follow each other in `parameters`. SQLite runs it
    /// once per set. PostgreSQL runs it once with an array per parameter, which saves the round trips.
    fn bulk(&mut self, sql: Dialects, parameters: &[Vec<u8>], sink: Sink<'_>) -> Result;

    /// Inserts or replaces rows with distinct FIDs.
    fn put_rows(&mut self, rows: &[EncodedRow]) -> Result;

    /// Starts a transaction that writes.
    fn begin(&mut self) -> Result;

    /// Returns the result of a query for one number.
    fn integer(&mut self, sql: &'static str, parameters: &[Value<'_>]) -> Result<i64> {
        let mut value = None;
        self.query(sql, parameters, &mut |columns| {
            value = Some(columns.integer(0)?);
            Ok(())
        })?;
        value.ok_or(Error::Damaged)
    }
}

/// Displays the location of the index, without a password.
pub(crate) trait Backend: Send + Sync + std::fmt::Display {
    fn connect(&self) -> Result<Box<dyn Connection>>;

    /// Returns a connection that holds the engine's lock, or [`Error::Locked`].
    fn connect_as_engine(&self) -> Result<Box<dyn Connection>>;
}
