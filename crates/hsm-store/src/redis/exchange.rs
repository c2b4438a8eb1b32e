//! Sends commands on a connection of the `redis` crate, and collects their replies.
//!
//! Sending and receiving are separate steps, so that several requests can be in flight. Unlike
//! [`Pipeline::query`], receiving stops at the first connection error instead of waiting for one timeout per
//! command.

use std::io;

use redis::{Cmd, Connection, FromRedisValue, Pipeline, Value};

use super::error::{RedisError, reply_text, unexpected_reply};

/// The result of each command of a request, or the first error.
pub(super) type Reply = Result<Vec<Value>, RedisError>;

/// Encoded commands that are sent together.
#[derive(Debug)]
pub(super) struct Request {
    pub bytes: Vec<u8>,
    /// Number of commands, without `MULTI` and `EXEC`.
    pub commands: usize,
    pub is_transaction: bool,
    /// Whether the request is a single idempotent command.
    pub repeatable: bool,
}

impl From<&Pipeline> for Request {
    fn from(pipeline: &Pipeline) -> Self {
        let bytes = pipeline.get_packed_pipeline();
        Self { bytes, commands: pipeline.len(), is_transaction: pipeline.is_transaction(), repeatable: false }
    }
}

/// The command must be idempotent.
impl From<&Cmd> for Request {
    fn from(command: &Cmd) -> Self {
        Self { bytes: command.get_packed_command(), commands: 1, is_transaction: false, repeatable: true }
    }
}

impl Request {
    pub(super) fn send(&self, connection: &mut Connection) -> Result<(), RedisError> {
        if !self.bytes.is_empty() {
            connection.send_packed_command(&self.bytes)?;
        }
        Ok(())
    }

    pub(super) fn receive(&self, connection: &mut Connection) -> Reply {
        let count = self.commands + if self.is_transaction { 2 } else { 0 };
        let mut replies = Vec::with_capacity(count);
        for _ in 0..count {
            replies.push(connection.recv_response()?);
        }
        first_error(&replies)?;
        if !self.is_transaction {
            return Ok(replies);
        }
        // The replies before that of `EXEC` are just `OK` and `QUEUED`.
        match replies.pop() {
            Some(Value::Array(results)) if results.len() == self.commands => {
                first_error(&results).map(|()| results)
            }
            other => Err(unexpected_reply(format_args!("EXEC returned {other:?}"))),
        }
    }

    /// Like [`Request::receive`], but no other request may be in flight.
    ///
    /// If the process is stopped and continued, a read with a timeout is interrupted (signal(7)). The `redis`
    /// crate then discards the reply, so this function sends the request again if it is repeatable.
    pub(super) fn receive_alone(&self, connection: &mut Connection) -> Reply {
        loop {
            match self.receive(connection) {
                Err(RedisError::Io(error))
                    if self.repeatable && error.kind() == io::ErrorKind::Interrupted =>
                {
                    self.send(connection)?;
                }
                reply => return reply,
            }
        }
    }
}

fn first_error(replies: &[Value]) -> Result<(), RedisError> {
    let error = replies.iter().find_map(|reply| match reply {
        Value::ServerError(error) => Some(RedisError::Refused(reply_text(error))),
        _ => None,
    });
    error.map_or(Ok(()), Err)
}

/// Converts the reply to a single command.
pub(super) fn only_result<T: FromRedisValue>(mut results: Vec<Value>) -> Result<T, RedisError> {
    Ok(T::from_redis_value(results.pop().unwrap_or_default())?)
}

/// Runs one idempotent command.
pub(super) fn run_command<T: FromRedisValue>(
    connection: &mut Connection,
    command: &Cmd,
) -> Result<T, RedisError> {
    let request = Request::from(command);
    request.send(connection)?;
    only_result(request.receive_alone(connection)?)
}

/// Runs a pipeline and returns one result per command. A silent server costs one read timeout, whereas
/// [`Pipeline::query`] waits that long for each command.
///
/// # Errors
/// Returns a connection error or the first error reply.
pub fn run_pipeline(connection: &mut Connection, pipeline: &Pipeline) -> Result<Vec<Value>, RedisError> {
    let request = Request::from(pipeline);
    request.send(connection)?;
    request.receive(connection)
}
