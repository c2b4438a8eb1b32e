//! Reads a hash page by page with `HSCAN`.

use redis::Value;

use super::error::{RedisError, unexpected_reply};
use super::link::Link;

/// The `COUNT` argument of `HSCAN`.
const FIELDS_PER_PAGE: usize = 5000;
/// The cursor that starts and ends a scan.
const START: &[u8] = b"0";

/// One reply to `HSCAN`. A field may appear on more than one page.
pub(super) struct Page {
    cursor: Vec<u8>,
    /// Alternating fields and values.
    words: Vec<Value>,
}

impl Page {
    /// Reads the first page of a hash.
    pub(super) fn first(link: &mut Link, key: &str) -> Result<Self, RedisError> {
        request(link, key, START);
        Self::parse(link.finish()?)
    }

    /// Passes each field of this page and its value to `take`, while redis prepares the next page. Returns
    /// the next page, or `None` if this page is the last.
    pub(super) fn read(
        self,
        link: &mut Link,
        key: &str,
        mut take: impl FnMut(&[u8], &[u8]),
    ) -> Result<Option<Self>, RedisError> {
        let is_last = self.cursor == START;
        if !is_last {
            request(link, key, &self.cursor);
        }
        for pair in self.words.chunks(2) {
            let [Value::BulkString(field), Value::BulkString(value)] = pair else {
                return Err(unexpected_reply("HSCAN did not return pairs of strings"));
            };
            take(field, value);
        }
        drop(self);
        if is_last { Ok(None) } else { Self::parse(link.finish()?).map(Some) }
    }

    fn parse(mut results: Vec<Value>) -> Result<Self, RedisError> {
        if let Some(Value::Array(parts)) = results.pop()
            && let Ok([Value::BulkString(cursor), Value::Array(words)]) = <[Value; 2]>::try_from(parts)
        {
            return Ok(Self { cursor, words });
        }
        Err(unexpected_reply("HSCAN did not return a cursor and a list"))
    }
}

fn request(link: &mut Link, key: &str, cursor: &[u8]) {
    let mut command = redis::cmd("HSCAN");
    command.arg(key).arg(cursor).arg("COUNT").arg(FIELDS_PER_PAGE);
    link.begin((&command).into());
}
