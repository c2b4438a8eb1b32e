//! Keeps the lines of all servers within a memory limit.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_observer_api::logs::Line;

/// The approximate memory of a line, apart from the content of its strings.
const LINE_OVERHEAD_BYTES: usize = 150;

#[derive(Debug, Default)]
pub(crate) struct ServerLog {
    /// A set, because an observer sends its lines again after either side restarts.
    pub lines: BTreeSet<Line>,
    pub problems: Vec<String>,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Store {
    servers: BTreeMap<String, ServerLog>,
    bytes: usize,
    max_bytes: usize,
}

impl Store {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { servers: BTreeMap::new(), bytes: 0, max_bytes }
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = (&str, &ServerLog)> {
        self.servers.iter().map(|(name, log)| (name.as_str(), log))
    }

    pub(crate) fn set_problems(&mut self, server: &str, problems: Vec<String>) {
        self.servers.entry(server.to_owned()).or_default().problems = problems;
    }

    /// Returns whether the line is new. At the limit, the largest log loses its oldest lines, so a noisy
    /// server cannot displace the last lines of a crashed one.
    pub(crate) fn insert(&mut self, server: &str, line: Line) -> bool {
        let log = self.servers.entry(server.to_owned()).or_default();
        let bytes = size(&line);
        if !log.lines.insert(line) {
            return false;
        }
        log.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > self.max_bytes
            && let Some(largest) = self.servers.values_mut().max_by_key(|log| log.bytes)
            && let Some(oldest) = largest.lines.pop_first()
        {
            largest.bytes -= size(&oldest);
            self.bytes -= size(&oldest);
        }
        true
    }
}

fn size(line: &Line) -> usize {
    LINE_OVERHEAD_BYTES + line.source.len() + line.text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_displaces_only_its_own_lines() {
        let mut store = Store::new(4 * LINE_OVERHEAD_BYTES);
        assert!(store.insert("crashed", Line::default()));
        assert!(!store.insert("crashed", Line::default()));
        for time_us in 1..100 {
            store.insert("noisy", Line { time_us, ..Line::default() });
        }
        let times = store.servers().flat_map(|(_, log)| &log.lines).map(|line| line.time_us);
        assert_eq!(times.collect::<Vec<_>>(), [0, 97, 98, 99]);
    }
}
