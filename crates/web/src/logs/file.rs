//! Stores the log lines in `logs-1.jsonl`, as one JSON array `[SERVER, LINE]` per line.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use coordinatool_observer_api::logs::Line;

use super::MAX_BYTES;
use super::store::Store;
use crate::files::{self, at};

#[derive(Debug)]
pub(crate) struct LogFile {
    path: PathBuf,
    /// How much can be appended before the file is rewritten. `None` if the file may end in a partial line.
    bytes_left: Option<usize>,
}

impl LogFile {
    /// Loads the stored lines into `store`.
    pub(crate) fn open(directory: &Path, store: &mut Store) -> io::Result<Self> {
        let path = directory.join("logs-1.jsonl");
        let file = File::options().read(true).append(true).create(true).open(&path).map_err(at(&path))?;
        for record in BufReader::new(file).split(b'\n') {
            // Skip invalid lines: a crash may have truncated the last one.
            if let Ok((server, line)) = serde_json::from_slice::<(String, Line)>(&record.map_err(at(&path))?)
            {
                store.insert(&server, line);
            }
        }
        Ok(Self { path, bytes_left: None })
    }

    /// Writes the `new` lines, which `store` already contains.
    pub(crate) fn save(&mut self, new: &[(&str, &Line)], store: &Store) -> io::Result<()> {
        let records = encode(new.iter().copied())?;
        let bytes_left = self.bytes_left.take().and_then(|left| left.checked_sub(records.len()));
        if bytes_left.is_some() {
            let file = File::options().append(true).open(&self.path);
            file.and_then(|mut file| file.write_all(&records)).map_err(at(&self.path))?;
        } else {
            let all = store.servers().flat_map(|(name, log)| log.lines.iter().map(move |line| (name, line)));
            files::replace(&self.path, &encode(all)?)?;
        }
        self.bytes_left = bytes_left.or(Some(MAX_BYTES));
        Ok(())
    }
}

fn encode<'a>(records: impl Iterator<Item = (&'a str, &'a Line)>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for record in records {
        serde_json::to_writer(&mut bytes, &record)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use coordinatool_observer_api::logs::Line;

    use crate::logs::{Logs, Update, explain};

    #[test]
    fn real_evictions_in_format_1_are_loaded_and_explained() {
        let state = tempfile::tempdir().unwrap();
        let sample = include_str!("../../../../tests/data/formats/web-logs-1.jsonl");
        std::fs::write(state.path().join("logs-1.jsonl"), sample).unwrap();
        let logs = Logs::open(state.path()).unwrap();
        let store = logs.read();
        let mut lines = store.servers().flat_map(|(_, log)| &log.lines);
        for wanted in ["by an administrator", "ENOTCONN", "evicted this host", "client 0@lo was evicted"] {
            let text = &lines.next().unwrap().text;
            assert!(
                explain::message(text).or_else(|| explain::errno(text)).unwrap().contains(wanted),
                "{text}"
            );
        }
    }

    #[test]
    fn lines_are_kept_after_a_truncated_record() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join("logs-1.jsonl"), "[\"oss1\", {\"ti").unwrap();
        let logs = Logs::open(state.path()).unwrap();
        for time_us in [1, 2, 2, 3] {
            let lines = vec![Line { time_us, text: "a\nb".into(), ..Line::default() }];
            logs.add(&[Update { server: "oss1".into(), lines, problems: Vec::new() }]).unwrap();
        }
        let reopened = Logs::open(state.path()).unwrap();
        assert!(reopened.read().servers().flat_map(|(_, log)| &log.lines).map(|line| line.time_us).eq(1..=3));
    }
}
