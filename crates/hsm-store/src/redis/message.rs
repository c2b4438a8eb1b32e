//! What is said to redis and what it answers (RESP 2: redis.io/docs/latest/develop/reference/protocol-spec).

use std::collections::HashMap;
use std::io;

use super::transaction::{push_command, push_head, push_word};

/// Why redis did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum RedisError {
    /// The connection, or what comes through it.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// What the server has against a command, in its words: `OOM command not allowed when used memory > 'maxmemory'.`
    #[error("{0}")]
    Refused(String),
    /// An answer of another kind than the command has.
    #[error("it answers {0:?}")]
    Unexpected(Value),
}

impl RedisError {
    /// The word with which the server says what kind of error it is: `OOM`, `LOADING`, `WRONGTYPE`.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused(text) => text.split(' ').next(),
            _ => None,
        }
    }

    /// Whether the connection is of no more use.
    pub fn is_io_error(&self) -> bool {
        matches!(self, Self::Io(_))
    }
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// There is nothing.
    Nil,
    /// A number, or 0 and 1 for no and yes.
    Int(i64),
    /// A word of the server: `OK`, `QUEUED`.
    Status(String),
    /// What is stored, or a text of the server.
    Text(Vec<u8>),
    /// What the server has against the command.
    Error(String),
    /// Several.
    Array(Vec<Value>),
}

impl Value {
    /// Makes an error of one.
    ///
    /// # Errors
    /// If it is one.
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

/// What an answer can be read as.
pub trait FromValue: Sized {
    /// Reads it.
    ///
    /// # Errors
    /// [`RedisError::Unexpected`] when it is something else.
    fn from_value(value: Value) -> Result<Self, RedisError>;
}

/// Whatever it is.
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

/// Fields and values, one after the other.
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

/// A command in the making.
#[derive(Debug, Clone)]
pub struct Command {
    /// As they are sent.
    words: Vec<u8>,
    count: usize,
}

impl Command {
    /// Its name.
    pub fn new(name: &str) -> Self {
        let mut command = Self { words: Vec::new(), count: 0 };
        command.arg(name);
        command
    }

    /// One more word.
    pub fn arg(&mut self, word: impl AsRef<[u8]>) -> &mut Self {
        push_word(word.as_ref(), &mut self.words);
        self.count += 1;
        self
    }

    /// Appends it as it is sent.
    pub(super) fn push(&self, out: &mut Vec<u8>) {
        push_head(self.count, out);
        out.extend_from_slice(&self.words);
    }
}

/// Commands that are sent together.
#[derive(Debug, Clone, Default)]
pub struct Pipe {
    commands: Vec<Command>,
    atomic: bool,
}

impl Pipe {
    /// None yet, of a transaction: all of them are carried out, or none.
    pub fn atomic() -> Self {
        Self { atomic: true, ..Self::default() }
    }

    /// Whether it is a transaction.
    pub fn is_atomic(&self) -> bool {
        self.atomic
    }

    /// One more command.
    pub fn cmd(&mut self, name: &str) -> &mut Command {
        let at = self.commands.len();
        self.commands.push(Command::new(name));
        &mut self.commands[at]
    }

    /// The commands.
    pub fn commands(&self) -> &[Command] {
        &self.commands
    }

    /// As they are sent.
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
    fn answers_are_read_as_what_is_asked_for() {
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
    fn errors_say_their_kind() {
        let error = Value::Error("OOM command not allowed".into()).or_error().unwrap_err();
        assert_eq!((error.code(), error.is_io_error()), (Some("OOM"), false));
        assert_eq!(error.to_string(), "OOM command not allowed");
        let error = RedisError::from(io::Error::from(io::ErrorKind::TimedOut));
        assert_eq!((error.code(), error.is_io_error()), (None, true));
    }
}
