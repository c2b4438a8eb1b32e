//! Detects that redis has evicted a hash, or that another client has deleted fields.
//!
//! The stamp does not show such a loss, because the stamp is stored in a separate key. However, `HSET` and
//! `HDEL` return the number of fields that they added or removed. From these replies, the store computes the
//! number of fields that the hashes must have. After a loss, the real number stays below the computed number
//! until the hashes are rewritten.

use redis::{Arg, Cmd, Pipeline, Value};

use super::error::{RedisError, unexpected_reply};
use super::link::Link;
use super::names::{Hash, Names};

/// The reason that is logged when fields are missing.
pub(super) const EVICTED: &str = "redis has evicted stored keys, or another client has deleted them; \
                                  rewriting all requests (set `maxmemory-policy noeviction` in redis)";

/// For each command of a pipeline, the factor (1, -1 or 0) that converts its integer reply into the change in
/// the number of fields.
#[derive(Debug, Default)]
pub(super) struct FieldCountSigns(Vec<i64>);

/// The expected total number of fields in the hashes of [`Hash::ALL`], or in their temporary keys during a
/// rebuild.
#[derive(Debug)]
pub(super) struct FieldCount {
    pub expected: i64,
    /// The keys that the store also writes to, but whose fields are not counted: the metadata and the
    /// quarantine hash.
    uncounted_keys: [String; 2],
}

impl FieldCount {
    pub(super) fn new(names: &Names) -> Self {
        Self { expected: 0, uncounted_keys: [names.meta(), names.quarantine()] }
    }

    pub(super) fn signs(&self, pipeline: &Pipeline) -> FieldCountSigns {
        FieldCountSigns(pipeline.cmd_iter().map(|command| self.sign(command)).collect())
    }

    fn sign(&self, command: &Cmd) -> i64 {
        let mut words = command.args_iter();
        let (Some(Arg::Simple(name)), Some(Arg::Simple(key))) = (words.next(), words.next()) else {
            return 0;
        };
        match name {
            _ if self.uncounted_keys.iter().any(|uncounted| uncounted.as_bytes() == key) => 0,
            b"HSET" => 1,
            b"HDEL" => -1,
            _ => 0,
        }
    }

    /// Adds the changes that redis has confirmed with `results`.
    pub(super) fn apply(&mut self, signs: &FieldCountSigns, results: &[Value]) {
        for (sign, result) in signs.0.iter().zip(results) {
            if let Value::Int(fields) = result {
                self.expected = self.expected.saturating_add(fields.saturating_mul(*sign));
            }
        }
    }
}

/// Returns the number of fields of each hash in [`Hash::ALL`]. `key` returns the redis key of a hash.
pub(super) fn hash_lengths(link: &mut Link, key: impl Fn(Hash) -> String) -> Result<Vec<i64>, RedisError> {
    let mut pipeline = redis::pipe();
    for hash in Hash::ALL {
        pipeline.cmd("HLEN").arg(key(hash));
    }
    let length = |result| match result {
        Value::Int(fields) if (0..=i64::from(u32::MAX)).contains(&fields) => Ok(fields),
        other => Err(unexpected_reply(format_args!("HLEN returned {other:?}"))),
    };
    link.run(&pipeline)?.into_iter().map(length).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_the_request_hashes_are_counted() {
        let names = Names::new("n");
        let mut count = FieldCount::new(&names);
        let mut pipeline = redis::pipe();
        let commands = [
            ("HLEN", names.hash(Hash::Requests), 1000),
            ("HSET", names.hash(Hash::Requests), 7),
            ("HDEL", names.hash(Hash::Assigned), 2),
            ("HSET", names.temporary_hash(Hash::Notes), 20),
            ("HSET", names.meta(), 300),
            ("HSET", names.quarantine(), 400),
        ];
        for (name, key, _) in &commands {
            pipeline.cmd(name).arg(key);
        }
        let signs = count.signs(&pipeline);
        count.apply(&signs, &commands.map(|(.., reply)| Value::Int(reply)));
        assert_eq!(count.expected, 25);
    }
}
