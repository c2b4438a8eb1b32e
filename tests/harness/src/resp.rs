//! A minimal client for the redis protocol (RESP 2), independent of the daemon's implementation.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};

/// A redis reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// A null reply.
    Nothing,
    Number(i64),
    /// A bulk string, or a simple string such as `OK`.
    Text(String),
    List(Vec<Answer>),
}

/// Sends a command and reads the reply.
///
/// # Errors
/// If the connection fails or redis returns an error.
pub fn ask(mut stream: impl Read + Write, words: &[&[u8]]) -> io::Result<Answer> {
    let mut command = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        command.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        command.extend_from_slice(word);
        command.extend_from_slice(b"\r\n");
    }
    stream.write_all(&command)?;
    read(&mut BufReader::new(stream))
}

fn read(stream: &mut impl BufRead) -> io::Result<Answer> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let odd = || io::Error::other(format!("unexpected reply from redis: {line:?}"));
    let (kind, rest) = line.trim_end().split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
    let number = || rest.parse::<i64>().map_err(|_| odd());
    match kind {
        "+" => Ok(Answer::Text(rest.to_owned())),
        ":" => number().map(Answer::Number),
        "$" | "*" if rest == "-1" => Ok(Answer::Nothing),
        "$" => {
            let mut bytes = vec![0; number()? as usize + 2];
            stream.read_exact(&mut bytes)?;
            bytes.truncate(bytes.len() - 2);
            Ok(Answer::Text(String::from_utf8_lossy(&bytes).into_owned()))
        }
        "*" => (0..number()?).map(|_| read(stream)).collect::<Result<_, _>>().map(Answer::List),
        _ => Err(odd()),
    }
}

/// A type that a reply can be converted to.
pub trait FromAnswer: Sized {
    /// Converts a reply. Returns `None` if it has another type.
    fn from_answer(answer: Answer) -> Option<Self>;
}

impl FromAnswer for () {
    fn from_answer(_: Answer) -> Option<Self> {
        Some(())
    }
}

impl FromAnswer for u64 {
    fn from_answer(answer: Answer) -> Option<Self> {
        match answer {
            Answer::Number(number) => number.try_into().ok(),
            Answer::Text(text) => text.parse().ok(),
            _ => None,
        }
    }
}

impl FromAnswer for usize {
    fn from_answer(answer: Answer) -> Option<Self> {
        u64::from_answer(answer)?.try_into().ok()
    }
}

impl FromAnswer for String {
    fn from_answer(answer: Answer) -> Option<Self> {
        if let Answer::Text(text) = answer { Some(text) } else { None }
    }
}

impl<T: FromAnswer> FromAnswer for Vec<T> {
    fn from_answer(answer: Answer) -> Option<Self> {
        let Answer::List(answers) = answer else { return None };
        answers.into_iter().map(T::from_answer).collect()
    }
}

/// Converts a list of alternating fields and values.
impl FromAnswer for BTreeMap<String, String> {
    fn from_answer(answer: Answer) -> Option<Self> {
        let words = Vec::<String>::from_answer(answer)?;
        Some(words.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())).collect())
    }
}
