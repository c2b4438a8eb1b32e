//! Redis commands, replies and errors (RESP 2: redis.io/docs/latest/develop/reference/protocol-spec).

use std::collections::HashMap;
use std::io;

use super::transaction::{push_command, push_head, push_word};

/// An error from a redis command.
#[derive(Debug, thiserror::Error)]
pub enum RedisError {
    /// A connection or protocol error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An error reply from the server, such as `OOM command not allowed when used memory > 'maxmemory'.`
    #[error("{0}")]
    Refused(String),
    /// A reply of the wrong type for the command.
    #[error("unexpected reply from redis: {0:?}")]
    Unexpected(Value),
}

impl RedisError {
    /// Returns the first word of an error reply, such as `OOM`, `LOADING` or `WRONGTYPE`.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused(text) => text.split(' ').next(),
            _ => None,
        }
    }

    /// Returns whether the error makes the connection unusable.
    pub fn is_io_error(&self) -> bool {
        matches!(self, Self::Io(_))
    }
}

/// A reply from redis.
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

    fn into_text(self) -> Result<String, RedisError> {
        match self {
            Self::Status(text) => Ok(text),
            Self::Text(bytes) => String::from_utf8(bytes)
                .map_err(|error| RedisError::Unexpected(Self::Text(error.into_bytes()))),
            other => Err(RedisError::Unexpected(other)),
        }
    }
}

/// Conversion from a redis reply.
pub trait FromValue: Sized {
    /// Converts a reply.
    ///
    /// # Errors
    /// Returns [`RedisError::Unexpected`] if the reply has the wrong type.
    fn from_value(value: Value) -> Result<Self, RedisError>;
}

/// Accepts and discards any reply.
impl FromValue for () {
    fn from_value(_: Value) -> Result<Self, RedisError> {
        Ok(())
    }
}

impl FromValue for bool {
    fn from_value(value: Value) -> Result<Self, RedisError> {
        match value {
            Value::Int(number) => Ok(number != 0),
            other => Err(RedisError::Unexpected(other)),
        }
    }
}

impl FromValue for usize {
    fn from_value(value: Value) -> Result<Self, RedisError> {
        match value {
            Value::Int(number) => number.try_into().map_err(|_| RedisError::Unexpected(value)),
            other => Err(RedisError::Unexpected(other)),
        }
    }
}

impl FromValue for String {
    fn from_value(value: Value) -> Result<Self, RedisError> {
        value.into_text()
    }
}

/// Converts an array of alternating fields and values.
impl FromValue for HashMap<String, String> {
    fn from_value(value: Value) -> Result<Self, RedisError> {
        let Value::Array(values) = value else { return Err(RedisError::Unexpected(value)) };
        let mut words = values.into_iter().map(Value::into_text);
        let mut map = Self::new();
        while let (Some(field), Some(value)) = (words.next(), words.next()) {
            map.insert(field?, value?);
        }
        Ok(map)
    }
}

/// A builder for one command.
#[derive(Debug, Clone)]
pub struct Command {
    /// The encoded name and arguments.
    words: Vec<u8>,
    count: usize,
}

impl Command {
    /// Starts the command `name`.
    pub fn new(name: &str) -> Self {
        let mut command = Self { words: Vec::new(), count: 0 };
        command.arg(name);
        command
    }

    /// Adds an argument.
    pub fn arg(&mut self, word: impl AsRef<[u8]>) -> &mut Self {
        push_word(word.as_ref(), &mut self.words);
        self.count += 1;
        self
    }

    /// Appends the encoded command to `out`.
    pub(super) fn push(&self, out: &mut Vec<u8>) {
        push_head(self.count, out);
        out.extend_from_slice(&self.words);
    }
}

/// A pipeline of commands that are sent together.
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

    /// Returns the encoded commands.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if self.atomic {
            push_command(&[b"MULTI"], &mut bytes);
        }
        self.commands.iter().for_each(|command| command.push(&mut bytes));
        if self.atomic {
            push_command(&[b"EXEC"], &mut bytes);
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_written_as_redis_reads_them() {
        let mut pipe = Pipe::default();
        pipe.cmd("HGET").arg("key").arg([0xff, b'\r', b'\n']);
        pipe.cmd("PING");
        let commands = b"*3\r\n$4\r\nHGET\r\n$3\r\nkey\r\n$3\r\n\xff\r\n\r\n*1\r\n$4\r\nPING\r\n";
        assert_eq!(pipe.bytes(), commands);
        let atomic = Pipe { atomic: true, ..pipe };
        let all = [&b"*1\r\n$5\r\nMULTI\r\n"[..], commands, b"*1\r\n$4\r\nEXEC\r\n"].concat();
        assert_eq!(atomic.bytes(), all);
    }

    #[test]
    fn replies_convert_to_the_requested_type() {
        let text = |text: &str| Value::Text(text.into());
        assert_eq!(String::from_value(text("a")).ok(), Some("a".into()));
        assert_eq!(String::from_value(Value::Status("OK".into())).ok(), Some("OK".into()));
        assert!(
            String::from_value(Value::Text(vec![0xff])).is_err() && String::from_value(Value::Nil).is_err()
        );
        assert_eq!(usize::from_value(Value::Int(7)).ok(), Some(7));
        assert!(usize::from_value(Value::Int(-1)).is_err() && usize::from_value(text("7")).is_err());
        assert_eq!([0, 1].map(|number| bool::from_value(Value::Int(number)).ok()), [Some(false), Some(true)]);
        let map = HashMap::from_value(Value::Array(["a", "1", "b", "2"].map(text).to_vec())).unwrap();
        assert_eq!(map, [("a", "1"), ("b", "2")].map(|(a, b)| (a.to_owned(), b.to_owned())).into());
        assert!(HashMap::from_value(Value::Int(1)).is_err());
        assert!(<()>::from_value(Value::Nil).is_ok());
    }

    #[test]
    fn errors_expose_their_code() {
        let error = Value::Error("OOM command not allowed".into()).or_error().unwrap_err();
        assert_eq!((error.code(), error.is_io_error()), (Some("OOM"), false));
        assert_eq!(error.to_string(), "OOM command not allowed");
        let error = RedisError::from(io::Error::from(io::ErrorKind::TimedOut));
        assert_eq!((error.code(), error.is_io_error()), (None, true));
    }
}
