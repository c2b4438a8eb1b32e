//! Logging to standard error, quiet by default, with the level names of the C version.
//!
//! A separate thread writes the lines, so logging never blocks. If journald hangs, for example because its
//! disk is failing, this process must not appear to hang too.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TrySendError, channel, sync_channel};
use std::time::{Duration, Instant};

use coordinatool_base::config::Verbosity;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

/// The log target for important one-time notices. They are logged at the info level, but are already shown at
/// verbosity `normal`.
pub const NOTICE: &str = "coordinatool::notice";

/// The capacity of the queue of log lines. Further lines are dropped, and their number is logged later.
const MAX_QUEUED_LINES: usize = 4096;
/// The longest time for which queued log lines may delay the exit of the process.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle that changes the log level at run time.
#[derive(Debug, Clone)]
pub struct Logging {
    filter: reload::Handle<Targets, Registry>,
}

fn targets(verbosity: Verbosity) -> Targets {
    let (all, notice) = match verbosity {
        Verbosity::Off => (LevelFilter::OFF, LevelFilter::OFF),
        Verbosity::Fatal | Verbosity::Error => (LevelFilter::ERROR, LevelFilter::ERROR),
        Verbosity::Warn => (LevelFilter::WARN, LevelFilter::WARN),
        Verbosity::Normal => (LevelFilter::WARN, LevelFilter::INFO),
        Verbosity::Info => (LevelFilter::INFO, LevelFilter::INFO),
        Verbosity::Debug => (LevelFilter::DEBUG, LevelFilter::DEBUG),
    };
    Targets::new().with_default(all).with_target(NOTICE, notice)
}

impl Logging {
    /// Starts logging. Timestamps are omitted under journald, which adds its own.
    pub fn start(verbosity: Verbosity) -> Self {
        LINES.get_or_init(|| spawn_writer(io::stderr()));
        let (filter, handle) = reload::Layer::new(targets(verbosity));

        // See no-color.org.
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let colors = io::stderr().is_terminal() && !plain;
        let layer = fmt::layer().with_writer(|| Lines).with_target(false).with_ansi(colors);

        let journal = std::env::var_os("JOURNAL_STREAM").is_some();
        let registry = tracing_subscriber::registry();
        let started = if journal {
            registry.with(layer.without_time().with_filter(filter)).try_init()
        } else {
            registry.with(layer.with_filter(filter)).try_init()
        };
        if let Err(error) = started {
            eprintln!("coordinatool: cannot start logging: {error}");
        }
        Self { filter: handle }
    }

    /// Sets the log level.
    pub fn set(&self, verbosity: Verbosity) {
        if let Err(error) = self.filter.reload(targets(verbosity)) {
            eprintln!("coordinatool: cannot change the log level: {error}");
        }
    }
}

/// A message to the writer thread.
enum WriterMessage {
    Line(Vec<u8>),
    /// Acknowledged once all earlier lines have been written.
    Flush(Sender<()>),
}

/// The queue of the writer thread. If the thread could not be created, this is `None` and lines are written
/// directly.
static LINES: OnceLock<Option<SyncSender<WriterMessage>>> = OnceLock::new();
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

fn spawn_writer(to: impl Write + Send + 'static) -> Option<SyncSender<WriterMessage>> {
    let (sender, messages) = sync_channel(MAX_QUEUED_LINES);
    let thread = std::thread::Builder::new().name("log".to_owned()).stack_size(128 * 1024);
    thread.spawn(move || write(&messages, to)).ok().map(|_| sender)
}

fn write(messages: &Receiver<WriterMessage>, mut to: impl Write) {
    while let Ok(message) = messages.recv() {
        match message {
            // A write error cannot be logged anywhere, so ignore it.
            WriterMessage::Line(line) => drop(to.write_all(&line)),
            WriterMessage::Flush(done) => drop(done.send(())),
        }
        let lost = DROPPED_LINES.swap(0, Ordering::Relaxed);
        if lost > 0 {
            let _ =
                writeln!(to, "{lost} log lines were dropped because standard error was not read fast enough");
        }
    }
}

/// A writer that queues each log line for the writer thread.
#[derive(Debug)]
struct Lines;

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match LINES.get() {
            Some(Some(lines)) => enqueue(lines, bytes),
            _ => io::stderr().write_all(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn enqueue(lines: &SyncSender<WriterMessage>, bytes: &[u8]) {
    if lines.try_send(WriterMessage::Line(bytes.to_vec())).is_err() {
        DROPPED_LINES.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits up to one second for the queued log lines to be written. Returns false on timeout.
pub fn flush() -> bool {
    LINES.get().is_none_or(|lines| lines.as_ref().is_none_or(flushed))
}

fn flushed(lines: &SyncSender<WriterMessage>) -> bool {
    let until = Instant::now() + FLUSH_TIMEOUT;
    let (sender, done) = channel();
    let mut message = WriterMessage::Flush(sender);

    // A blocking send would have no timeout, so retry while the queue is full.
    while let Err(error) = lines.try_send(message) {
        match error {
            TrySendError::Full(same) if Instant::now() < until => message = same,
            _ => return false,
        }
        std::thread::sleep(FLUSH_TIMEOUT / 100);
    }
    done.recv_timeout(until.saturating_duration_since(Instant::now())).is_ok()
}

/// A guard that flushes the log when it is dropped, at the end of a program.
#[derive(Debug)]
pub struct Flush;

impl Drop for Flush {
    fn drop(&mut self) {
        flush();
    }
}

/// Makes a panic in any thread log its message and terminate the process, so that systemd restarts it. A
/// daemon that continued without one of its threads would hold requests that it can no longer dispatch.
pub fn exit_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed").to_owned();
        let trace = std::backtrace::Backtrace::force_capture();
        tracing::error!("FATAL: thread {name}: {info}\n{trace}");
        if flush() {
            // Also print directly, in case the logger itself is broken.
            eprintln!("coordinatool: FATAL: thread {name}: {info}");
        }
        std::process::exit(EXIT_PANIC);
    }));
}

/// Exit code after a panic (`EX_SOFTWARE`).
pub const EXIT_PANIC: i32 = 70;

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn logging_does_not_block_when_the_reader_stalls() {
        let (mut reader, writer) = io::pipe().unwrap();
        let lines = spawn_writer(writer).unwrap();
        let line = [b'x'; 1000];
        // Write more than the pipe and the queue can hold together.
        for _ in 0..MAX_QUEUED_LINES + 200 {
            enqueue(&lines, &line);
        }
        assert!(!flushed(&lines));
        let reading = std::thread::spawn(move || {
            let mut text = String::new();
            reader.read_to_string(&mut text).unwrap();
            text
        });
        while !flushed(&lines) {}
        enqueue(&lines, b"the end\n");
        drop(lines);
        let text = reading.join().unwrap();
        assert!(text.contains("log lines were dropped"), "{}", text.len());
        assert!(text.ends_with("the end\n"));
    }
}
