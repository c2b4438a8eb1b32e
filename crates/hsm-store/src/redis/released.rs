//! Keeps the public names of earlier releases working. The store uses nothing in this module.
//!
//! The former built-in redis client is now a set of deprecated wrappers around the `redis` crate. The module
//! also has the former functions that return their error as text.
#![allow(deprecated)]

use std::collections::HashMap;
use std::io::{self, Read};

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use redis::{Cmd, Pipeline};

use super::batch::{Batch, Places};
use super::connect_error::ConnectError;
use super::endpoint::{Endpoint, Server};
use super::error::{RedisError, reply_text};
use super::exchange::Request;
use super::link::{Connecting, Link};
use super::meta::{self, CommitStamp, Meta};
use super::names::{Hash, Names, validate_namespace};
use super::spill::SpillFile;
use super::values::{parse_mover_id, parse_request};
use crate::StoreError;

/// A reply from redis.
#[deprecated(note = "use `redis::Value`")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A null reply.
    Nil,
    /// An integer. Booleans are 0 or 1.
    Int(i64),
    /// A simple string, such as `OK` or `QUEUED`.
    Status(String),
    /// A bulk string.
    Text(Vec<u8>),
    /// An error reply.
    Error(String),
    Array(Vec<Value>),
}

impl Value {
    /// Converts an error reply to `Err`, and returns any other value unchanged.
    ///
    /// # Errors
    /// Returns [`RedisError::Refused`] for an error reply.
    pub fn or_error(self) -> Result<Self, RedisError> {
        match self {
            Self::Error(text) => Err(RedisError::Refused(text)),
            value => Ok(value),
        }
    }

    fn from_crate(value: redis::Value) -> Self {
        match value {
            redis::Value::Nil => Self::Nil,
            redis::Value::Int(number) => Self::Int(number),
            redis::Value::Okay => Self::Status("OK".to_owned()),
            redis::Value::SimpleString(text) => Self::Status(text),
            redis::Value::BulkString(bytes) => Self::Text(bytes),
            redis::Value::ServerError(error) => Self::Error(reply_text(&error)),
            redis::Value::Array(values) => Self::Array(values.into_iter().map(Self::from_crate).collect()),
            _ => Self::Error("ERR the reply has a type that RESP 2 lacks".to_owned()),
        }
    }

    fn into_crate(self) -> redis::Value {
        match self {
            Self::Nil | Self::Error(_) => redis::Value::Nil,
            Self::Int(number) => redis::Value::Int(number),
            Self::Status(text) => redis::Value::SimpleString(text),
            Self::Text(bytes) => redis::Value::BulkString(bytes),
            Self::Array(values) => redis::Value::Array(values.into_iter().map(Self::into_crate).collect()),
        }
    }
}

/// Conversion from a redis reply.
#[deprecated(note = "use `redis::FromRedisValue`")]
pub trait FromValue: Sized {
    /// Converts a reply.
    ///
    /// # Errors
    /// Returns [`RedisError::Unexpected`] if the reply has the wrong type.
    fn from_value(value: Value) -> Result<Self, RedisError>;
}

/// Implements [`FromValue`] by calling the conversion of the `redis` crate. Only replies that match the given
/// pattern are accepted.
macro_rules! from_value {
    ($($target:ty: $accepted:pat,)*) => {$(
        impl FromValue for $target {
            fn from_value(value: Value) -> Result<Self, RedisError> {
                let converted = matches!(value, $accepted).then(|| value.clone().into_crate());
                let converted = converted.and_then(|value| redis::from_redis_value(value).ok());
                converted.ok_or(RedisError::Unexpected(value))
            }
        }
    )*};
}

from_value! {
    (): _,
    bool: Value::Int(_),
    usize: Value::Int(0..),
    String: Value::Status(_) | Value::Text(_),
    HashMap<String, String>: Value::Array(_),
}

/// A builder for one command.
#[deprecated(note = "use `redis::Cmd`")]
#[derive(Debug, Clone)]
pub struct Command(Cmd);

impl Command {
    /// Starts the command `name`.
    pub fn new(name: &str) -> Self {
        Self(redis::cmd(name))
    }

    /// Adds an argument.
    pub fn arg(&mut self, word: impl AsRef<[u8]>) -> &mut Self {
        self.0.arg(word.as_ref());
        self
    }
}

/// A pipeline of commands that are sent together.
#[deprecated(note = "use `redis::Pipeline`")]
#[derive(Debug, Clone, Default)]
pub struct Pipe {
    commands: Vec<Command>,
    atomic: bool,
}

impl Pipe {
    /// Creates an empty pipeline that is sent as a `MULTI`/`EXEC` transaction.
    pub fn atomic() -> Self {
        Self { atomic: true, ..Self::default() }
    }

    /// Returns whether the pipeline is a transaction.
    pub fn is_atomic(&self) -> bool {
        self.atomic
    }

    /// Adds a command and returns it, so that arguments can be added.
    pub fn cmd(&mut self, name: &str) -> &mut Command {
        let at = self.commands.len();
        self.commands.push(Command::new(name));
        &mut self.commands[at]
    }

    pub fn commands(&self) -> &[Command] {
        &self.commands
    }

    fn extend(&mut self, add: impl FnOnce(&mut Pipeline)) {
        let mut pipeline = redis::pipe();
        add(&mut pipeline);
        self.commands.extend(pipeline.cmd_iter().cloned().map(Command));
    }
}

/// A buffer in which a transaction is encoded.
#[deprecated(note = "use `redis::Pipeline::atomic`")]
#[derive(Debug, Default)]
pub struct Transaction {
    bytes: Vec<u8>,
    commands: usize,
}

impl Transaction {
    /// Clears the buffer and starts a new transaction.
    pub fn begin(&mut self) {
        *self = Self { bytes: redis::cmd("MULTI").get_packed_command(), commands: 0 };
    }

    /// Adds the commands of a pipeline.
    pub fn add_pipe(&mut self, pipe: &Pipe) {
        pipe.commands.iter().for_each(|command| command.0.write_packed_command(&mut self.bytes));
        self.commands += pipe.commands.len();
    }

    /// Moves the commands of a batch into the transaction.
    pub fn add_batch(&mut self, batch: &mut Batch) {
        self.commands += batch.take(&mut self.bytes);
    }

    /// Adds the final `EXEC`.
    pub fn end(&mut self) {
        redis::cmd("EXEC").write_packed_command(&mut self.bytes);
    }

    /// Returns the encoded transaction.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the number of commands between `MULTI` and `EXEC`.
    pub fn commands(&self) -> usize {
        self.commands
    }
}

impl Batch {
    /// Moves all encoded commands to `out`, and returns their number.
    #[deprecated(note = "the store sends batches through the `redis` crate")]
    pub fn take(&mut self, out: &mut Vec<u8>) -> usize {
        let mut pipeline = redis::pipe();
        self.move_to(&mut pipeline);
        out.append(&mut pipeline.get_packed_pipeline());
        pipeline.len()
    }
}

/// Converts a [`ConnectError`] to the error that the documentation of [`Server::connect`] specifies.
pub(super) fn connect_error(error: ConnectError) -> RedisError {
    match error {
        ConnectError::PasswordRequired { reply, .. }
        | ConnectError::LoginRejected { reply, .. }
        | ConnectError::Denied(reply) => RedisError::Refused(reply),
        other => other.into(),
    }
}

impl Server {
    /// Connects and authenticates, with timeouts of a few seconds.
    ///
    /// # Errors
    /// Returns [`RedisError::Refused`] if the server rejects the credentials, and otherwise an I/O error.
    #[deprecated(note = "use `redis::Client`")]
    pub fn connect(&self) -> Result<Link, RedisError> {
        Link::open(&self.into()).map_err(connect_error)
    }

    /// Connects on a background thread, so that the caller does not block.
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    #[deprecated(note = "use `redis::Client`")]
    pub fn connect_beside(&self) -> io::Result<Connecting> {
        let server = self.clone();
        Connecting::start(move || server.connect())
    }

    /// Converts a redis error to a store error that names this server.
    pub fn error(&self, context: &str, error: RedisError) -> StoreError {
        Endpoint::from(self).error(context, error)
    }
}

impl Link {
    /// Sends the commands and returns one result for each.
    ///
    /// # Errors
    /// Returns a connection error or the first command error.
    #[deprecated(note = "use `redis::Pipeline::query`")]
    pub fn send(&mut self, pipe: &Pipe) -> Result<Vec<Value>, RedisError> {
        let mut pipeline = redis::pipe();
        if pipe.atomic {
            pipeline.atomic();
        }
        for command in &pipe.commands {
            pipeline.add_command(command.0.clone());
        }
        Ok(self.run(&pipeline)?.into_iter().map(Value::from_crate).collect())
    }

    /// Sends a transaction and returns the results of its commands.
    ///
    /// # Errors
    /// See [`Link::send`].
    #[deprecated(note = "use `redis::Pipeline::query`")]
    pub fn transact(&mut self, transaction: &Transaction) -> Result<Vec<Value>, RedisError> {
        let bytes = transaction.bytes.clone();
        let request =
            Request { bytes, commands: transaction.commands, is_transaction: true, repeatable: false };
        Ok(self.exchange(request)?.into_iter().map(Value::from_crate).collect())
    }

    /// Sends one command and returns its reply.
    ///
    /// # Errors
    /// Fails on a connection error or an error reply.
    #[deprecated(note = "use `redis::Cmd::query`")]
    pub fn ask<T: FromValue>(&mut self, command: &Command) -> Result<T, RedisError> {
        let mut results = self.send(&Pipe { commands: vec![command.clone()], atomic: false })?;
        T::from_value(results.pop().unwrap_or(Value::Nil))
    }
}

/// Parses all values from a stream until EOF or malformed input.
#[deprecated(note = "use `redis::Parser`")]
pub fn read_all(mut stream: impl Read) -> Vec<Value> {
    let mut parser = redis::Parser::new();
    std::iter::from_fn(|| parser.parse_value(&mut stream).ok()).map(Value::from_crate).collect()
}

/// Adds the command that reads the stamp.
#[deprecated(note = "use `Meta::read`")]
pub fn read_stamp(names: &Names, pipe: &mut Pipe) {
    pipe.extend(|pipeline| meta::read_stamp(names, pipeline));
}

/// Returns the stamp from the result of a transaction's first command.
#[deprecated(note = "use `Meta::read`")]
pub fn stamp_read(results: Vec<Value>) -> Option<CommitStamp> {
    meta::parse_stamp_reply(results.into_iter().map(Value::into_crate).collect())
}

/// Adds the commands that read the fields that [`meta::Meta::stamp_if_complete`] needs.
#[deprecated(note = "use `Meta::read`")]
pub fn read_stamp_of_all(names: &Names, pipe: &mut Pipe) {
    pipe.extend(|pipeline| meta::read_stamp_if_complete(names, pipeline));
}

/// Parses the results of the commands from [`read_stamp_of_all`].
#[deprecated(note = "use `Meta::read`")]
pub fn stamp_of_all_read(results: Vec<Value>) -> Option<CommitStamp> {
    meta::parse_stamp_if_complete_reply(results.into_iter().map(Value::into_crate).collect())
}

/// Adds the command that writes the stamp.
#[deprecated(note = "only `RedisStore` should write the metadata")]
pub fn write_stamp(names: &Names, stamp: CommitStamp, pipe: &mut Pipe) {
    pipe.extend(|pipeline| meta::write_stamp(names, stamp, pipeline));
}

/// Adds the commands that take over the namespace and clear the clean shutdown markers.
#[deprecated(note = "only `RedisStore` should write the metadata")]
pub fn write_all(names: &Names, fsname: &str, stamp: CommitStamp, pipe: &mut Pipe) {
    pipe.extend(|pipeline| meta::write_takeover(names, fsname, stamp, pipeline));
}

/// Adds the commands that record a clean shutdown. They also store `process`, the server's `run_id`.
#[deprecated(note = "only `RedisStore` should write the metadata")]
pub fn write_clean(names: &Names, stamp: CommitStamp, process: Option<&str>, pipe: &mut Pipe) {
    pipe.extend(|pipeline| meta::write_clean(names, stamp, process, pipeline));
}

/// Validates a namespace.
///
/// # Errors
/// Describes why the name is not allowed.
pub fn check_namespace(name: &str) -> Result<(), String> {
    validate_namespace(name).map_err(|error| error.to_string())
}

/// Parses a request and checks that it is stored under the correct field name.
///
/// # Errors
/// Describes why the value is invalid.
pub fn read_item(own: bool, field: &[u8], text: &[u8]) -> Result<ActionItem, String> {
    let hash = if own { Hash::OwnRequests } else { Hash::Requests };
    parse_request(hash, field, text).map_err(|error| error.to_string())
}

/// Parses a mover id.
///
/// # Errors
/// Fails if the id is empty, too long or not UTF-8.
pub fn read_mover(text: &[u8]) -> Result<&str, String> {
    parse_mover_id(text).map_err(|error| error.to_string())
}

impl CommitStamp {
    /// Calls [`Self::is_from_later_daemon_than`]. This method keeps the name that earlier releases used.
    pub fn is_strange_to(self, ours: Self) -> bool {
        self.is_from_later_daemon_than(ours)
    }
}

impl Meta {
    /// Calls [`Self::stamp_if_complete`]. This method keeps the name that earlier releases used.
    pub fn stamp_of_all(&self) -> Option<CommitStamp> {
        self.stamp_if_complete()
    }
}

impl Names {
    /// Calls [`Self::temporary_hash`]. This method keeps the name that earlier releases used.
    pub fn hash_in_the_making(&self, hash: Hash) -> String {
        self.temporary_hash(hash)
    }
}

impl Places {
    /// Calls [`Self::undo_position`]. This method keeps the name that earlier releases used.
    pub fn now(&self) -> u64 {
        self.undo_position()
    }

    /// Calls [`Self::count_unreadable_for_c`]. This method keeps the name that earlier releases used.
    pub fn own(&self) -> u64 {
        self.count_unreadable_for_c()
    }

    /// Calls [`Self::roll_back`]. This method keeps the name that earlier releases used.
    pub fn take_back(&mut self) {
        self.roll_back()
    }

    /// Calls [`Self::set_mover_unreadable_for_c`]. This method keeps the name that earlier releases used.
    pub fn set_odd_mover(&mut self, key: RequestKey) {
        self.set_mover_unreadable_for_c(key)
    }
}

impl SpillFile {
    /// Parses the content of file `number`.
    ///
    /// # Errors
    /// Fails if the header is damaged or has a newer version.
    pub fn parse(number: u32, bytes: Vec<u8>) -> Result<Self, String> {
        Self::decode(number, bytes).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_parsed_and_converted_as_before() {
        let text = |text: &str| Value::Text(text.into());
        let replies = read_all(&b"+OK\r\n-OOM no\r\n*2\r\n$1\r\na\r\n:2\r\n$-1\r\nx"[..]);
        let list = Value::Array(vec![text("a"), Value::Int(2)]);
        assert_eq!(replies, [Value::Status("OK".into()), Value::Error("OOM no".into()), list, Value::Nil]);
        assert_eq!(String::from_value(text("a")).ok(), Some("a".into()));
        assert!(String::from_value(Value::Text(vec![0xff])).is_err());
        assert!(String::from_value(Value::Nil).is_err());
        assert_eq!(usize::from_value(Value::Int(7)).ok(), Some(7));
        assert!(usize::from_value(Value::Int(-1)).is_err() && usize::from_value(text("7")).is_err());
        assert_eq!([0, 1].map(|number| bool::from_value(Value::Int(number)).ok()), [Some(false), Some(true)]);
        let map = HashMap::from_value(Value::Array(["a", "1"].map(text).to_vec())).unwrap();
        assert_eq!(map, [("a".to_owned(), "1".to_owned())].into());
        assert!(<()>::from_value(Value::Nil).is_ok());
    }

    #[test]
    fn transactions_are_encoded_as_before() {
        let mut pipe = Pipe::default();
        pipe.cmd("GET").arg([0xff, b'\n']);
        let mut transaction = Transaction::default();
        transaction.begin();
        transaction.add_pipe(&pipe);
        transaction.end();
        let want = b"*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\nGET\r\n$2\r\n\xff\n\r\n*1\r\n$4\r\nEXEC\r\n";
        assert_eq!((transaction.bytes(), transaction.commands()), (&want[..], 1));
    }
}
