//! Encodes `MULTI`/`EXEC` transactions with as little copying as possible.

use coordinatool_base::json::push_int;

use super::batch::Batch;
use super::message::Pipe;

/// Buffer capacity that is kept for the next transaction.
const RETAINED_CAPACITY_BYTES: usize = 8 << 20;

/// A reusable buffer in which a transaction is encoded.
#[derive(Debug, Default)]
pub struct Transaction {
    bytes: Vec<u8>,
    commands: usize,
}

/// Encodes the header of a command with this number of arguments, including its name.
pub(super) fn push_head(words: usize, out: &mut Vec<u8>) {
    push_number(b'*', words, out);
}

/// Encodes one argument.
pub(super) fn push_word(word: &[u8], out: &mut Vec<u8>) {
    push_number(b'$', word.len(), out);
    out.extend_from_slice(word);
    out.extend_from_slice(b"\r\n");
}

/// Encodes one argument whose content `write` appends.
pub(super) fn push_word_with(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    // Most arguments are requests with a three-digit length. Write a placeholder and fill it in afterwards.
    const HEAD: &[u8] = b"$000\r\n";
    let start = out.len();
    out.extend_from_slice(HEAD);
    let text = start + HEAD.len();
    write(out);
    let len = out.len() - text;
    if (100..1000).contains(&len) {
        for (digit, unit) in out[start + 1..].iter_mut().zip([100, 10, 1]) {
            *digit = b'0' + (len / unit % 10) as u8;
        }
    } else {
        let mut head = Vec::new();
        push_number(b'$', len, &mut head);
        out.splice(start..text, head);
    }
    out.extend_from_slice(b"\r\n");
}

fn push_number(kind: u8, number: usize, out: &mut Vec<u8>) {
    out.push(kind);
    // The length of a buffer always fits into an `i64`.
    push_int(out, number as i64);
    out.extend_from_slice(b"\r\n");
}

/// Encodes a complete command.
pub(super) fn push_command(words: &[&[u8]], out: &mut Vec<u8>) {
    push_head(words.len(), out);
    words.iter().for_each(|word| push_word(word, out));
}

impl Transaction {
    /// Clears the buffer and starts a new transaction.
    pub fn begin(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_CAPACITY_BYTES);
        self.commands = 0;
        push_command(&[b"MULTI"], &mut self.bytes);
    }

    /// Adds the commands of a pipeline.
    pub fn add_pipe(&mut self, pipe: &Pipe) {
        pipe.commands().iter().for_each(|command| command.push(&mut self.bytes));
        self.commands += pipe.commands().len();
    }

    /// Moves the commands of a batch into the transaction.
    pub fn add_batch(&mut self, batch: &mut Batch) {
        self.commands += batch.take(&mut self.bytes);
    }

    /// Adds the final `EXEC`.
    pub fn end(&mut self) {
        push_command(&[b"EXEC"], &mut self.bytes);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_word_with_matches_push_word() {
        for len in [0, 1, 9, 10, 99, 100, 101, 999, 1000, 12_345] {
            let text = vec![b'x'; len];
            let mut early = b"before".to_vec();
            let mut late = b"before".to_vec();
            push_word(&text, &mut early);
            push_word_with(&mut late, |out| out.extend_from_slice(&text));
            assert_eq!(String::from_utf8(late), String::from_utf8(early));
        }
    }
}
