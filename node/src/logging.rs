//! The log of the process. A dedicated thread writes its lines to standard error.
//!
//! Logging never blocks or fails, even if the reader hangs or exits or the disk is full. Lines wait in a buffer of
//! [`BUFFER_BYTES_MAX`] bytes. Lines that do not fit or cannot be written are counted, and the count is logged once
//! writing works again. Only the message that ends the process is waited for, for at most [`FLUSH_TIMEOUT`].
//!
//! The thread lives as long as the process.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tracing::{Metadata, Subscriber};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter, format};
use tracing_subscriber::registry::LookupSpan;

use crate::config::LogFormat;

/// The maximum size of the lines that wait to be written.
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// How long the end of the process waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause before a write is retried on a non-blocking descriptor that is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A handle to the log. Clones share it.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    queued: Condvar,
    written: Condvar,
    is_json: AtomicBool,
}

impl Shared {
    /// A text that is not an event, as lines of the current format.
    fn format_raw(&self, level: &str, text: &str) -> String {
        if !self.is_json.load(Ordering::Relaxed) {
            return format!("{text}\n");
        }
        let now = chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Micros, true);
        format!("{}\n", serde_json::json!({ "timestamp": now, "level": level, "target": "quorate", "message": text }))
    }
}

#[derive(Default)]
struct Queue {
    /// Whole lines.
    waiting: Vec<u8>,
    /// The number of lines after `waiting` that did not fit.
    lost: u64,
    /// The number of messages logged.
    logged: u64,
    /// The number of those that were written or dropped.
    done: u64,
}

impl Log {
    /// Starts a log that is written to `out`.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<Log> {
        let shared = Arc::<Shared>::default();
        let writer = Writer { out, torn: false, lost: 0 };
        let of_writer = shared.clone();
        std::thread::Builder::new().name("log".into()).spawn(move || write_all(&of_writer, writer))?;
        Ok(Log { shared })
    }

    /// Sets the format of later lines.
    pub fn set_format(&self, format: LogFormat) {
        self.shared.is_json.store(format == LogFormat::Json, Ordering::Relaxed);
    }

    /// Logs a text unchanged, followed by a line break. In the JSON format, it is the message of an error.
    pub fn write_raw(&self, text: &str) {
        self.push(self.shared.format_raw("ERROR", text).as_bytes());
    }

    /// Waits up to half a second until everything logged so far is written or dropped. Call it before exiting.
    pub fn flush(&self) {
        let mut queue = self.shared.queue.lock();
        let logged = queue.logged;
        self.shared.written.wait_while_for(&mut queue, |queue| queue.done < logged, FLUSH_TIMEOUT);
    }

    fn push(&self, lines: &[u8]) {
        let mut queue = self.shared.queue.lock();
        queue.logged += 1;
        if queue.waiting.len() + lines.len() <= BUFFER_BYTES_MAX {
            queue.waiting.extend_from_slice(lines);
        } else {
            queue.lost += count(lines);
        }
        drop(queue);
        self.shared.queued.notify_one();
    }
}

impl<S, N> FormatEvent<S, N> for Log
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        writer: format::Writer<'_>,
        event: &tracing::Event<'_>,
    ) -> std::fmt::Result {
        if !self.shared.is_json.load(Ordering::Relaxed) {
            return format().format_event(context, writer, event);
        }
        // The fields of spans are stored as text, which the JSON formatter cannot read.
        let json = format().json().flatten_event(true).with_current_span(false).with_span_list(false);
        json.format_event(context, writer, event)
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Event<'a>;

    fn make_writer(&'a self) -> Event<'a> {
        Event { log: self, is_last: false }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Event<'a> {
        Event { log: self, is_last: event.target() == quorate_raft::FATAL }
    }
}

/// The writer for the text of one event.
pub struct Event<'a> {
    log: &'a Log,
    /// The process exits after this event.
    is_last: bool,
}

impl Write for Event<'_> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.log.push(text);
        if self.is_last {
            self.log.flush();
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The loop of the writer thread.
fn write_all(shared: &Shared, mut writer: Writer<impl Write>) {
    let mut lines = Vec::new();
    loop {
        let mut queue = shared.queue.lock();
        // Lost lines alone must not wake the thread, which would spin while nothing can be written.
        shared.queued.wait_while(&mut queue, |queue| queue.waiting.is_empty());
        lines.clear();
        std::mem::swap(&mut lines, &mut queue.waiting);
        let (logged, lost) = (queue.logged, std::mem::take(&mut queue.lost));
        drop(queue);
        writer.write(shared, &lines, lost);
        shared.queue.lock().done = logged;
        shared.written.notify_all();
    }
}

struct Writer<W> {
    out: W,
    /// A line was written in part, so the next must begin with a line break.
    torn: bool,
    /// The number of lines lost since the last notice.
    lost: u64,
}

impl<W: Write> Writer<W> {
    /// Writes `lines`, after which `lost` further lines were dropped.
    fn write(&mut self, shared: &Shared, lines: &[u8], lost: u64) {
        self.report_lost(shared);
        self.lost += self.put(lines);
        self.lost += lost;
        self.report_lost(shared);
    }

    fn report_lost(&mut self, shared: &Shared) {
        if self.lost > 0 {
            let notice = format!("quorate: {} lines of the log were lost here: they could not be written", self.lost);
            if self.put(shared.format_raw("WARN", &notice).as_bytes()) == 0 {
                self.lost = 0;
            }
        }
    }

    /// Writes lines, and returns how many were not written completely.
    fn put(&mut self, lines: &[u8]) -> u64 {
        if self.torn {
            self.torn = self.send(b"\n") == 0;
        }
        if self.torn {
            return count(lines);
        }
        let sent = self.send(lines);
        self.torn = lines[..sent].last().is_some_and(|last| *last != b'\n');
        count(&lines[sent..])
    }

    /// Returns the number of bytes written.
    #[allow(
        clippy::disallowed_methods,
        reason = "a thread of its own asks again, and there is no condition to wait for"
    )]
    fn send(&mut self, bytes: &[u8]) -> usize {
        let mut sent = 0;
        while sent < bytes.len() {
            match self.out.write(&bytes[sent..]) {
                Ok(0) => break,
                Ok(more) => sent += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The parent, or another process on the terminal, may have made the descriptor non-blocking.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(RETRY_INTERVAL),
                Err(_) => break,
            }
        }
        sent
    }
}

fn count(lines: &[u8]) -> u64 {
    lines.iter().map(|byte| u64::from(*byte == b'\n')).sum()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// A pipe whose writes block until the test reads them.
    struct Pipe(SyncSender<Vec<u8>>);

    impl Write for Pipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn read_until(pipe: &Receiver<Vec<u8>>, end: &str) -> String {
        let mut read = String::new();
        while !read.contains(end) {
            let more = pipe.recv_timeout(Duration::from_secs(30)).expect("there is more to come");
            read.push_str(&String::from_utf8(more).expect("text"));
        }
        read
    }

    #[test]
    fn logging_does_not_block_on_a_hung_reader_and_counts_lost_lines() {
        let (pipe, reader) = sync_channel(0);
        let log = Log::start(Pipe(pipe)).expect("started");
        let line = "x".repeat(999);
        // More than two buffers, because the thread may already be writing one.
        let all = 2 * BUFFER_BYTES_MAX / 1000 + 500;
        (0..all).for_each(|_| log.write_raw(&line));
        let before = std::time::Instant::now();
        log.flush();
        assert!(before.elapsed() >= FLUSH_TIMEOUT, "nothing was read");
        // Each buffer is followed by its own notice, and their number depends on when the writer thread started.
        let (mut written, mut lost) = (0, 0);
        while written + lost < all {
            for read in read_until(&reader, "\n").lines() {
                match read.strip_prefix("quorate: ").and_then(|notice| notice.split(' ').next()) {
                    Some(number) => lost += number.parse::<usize>().expect("a number"),
                    None => written += usize::from(read == line),
                }
            }
        }
        assert_eq!(written + lost, all);
        assert!(lost > 0, "the buffer is bounded");
        log.write_raw("again");
        assert_eq!(read_until(&reader, "\n"), "again\n");
    }

    /// A disk with a limited number of free bytes.
    struct Disk(Arc<Mutex<(usize, Vec<u8>)>>);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let (capacity, file) = &mut *self.0.lock();
            if *capacity == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let fits = bytes.len().min(*capacity);
            *capacity -= fits;
            file.extend_from_slice(&bytes[..fits]);
            Ok(fits)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn logging_resumes_after_a_full_disk_and_reports_lost_lines() {
        let disk = Arc::new(Mutex::new((9, Vec::new())));
        let log = Log::start(Disk(disk.clone())).expect("started");
        for line in ["first", "second", "third"] {
            log.write_raw(line);
            log.flush();
        }
        disk.lock().0 = 1000;
        log.write_raw("fourth");
        log.flush();
        let written = String::from_utf8(disk.lock().1.clone()).expect("text");
        let notice = "quorate: 2 lines of the log were lost here: they could not be written";
        assert_eq!(written, format!("first\nsec\n{notice}\nfourth\n"));
    }

    #[test]
    fn users_text_stays_within_its_field_in_both_formats() {
        let disk = Arc::new(Mutex::new((10_000, Vec::new())));
        let log = Log::start(Disk(disk.clone())).expect("started");
        let subscriber =
            tracing_subscriber::fmt().with_ansi(false).event_format(log.clone()).with_writer(log.clone()).finish();
        let text = "a\"}\n{\"level\":\"ERROR\"}\u{1b}[2J";
        tracing::subscriber::with_default(subscriber, || {
            let _span = tracing::info_span!("outer", number = 1).entered();
            tracing::info!(user = text, "first");
            log.set_format(LogFormat::Json);
            tracing::info!(user = text, "second");
            log.write_raw(text);
        });
        log.flush();
        let written = String::from_utf8(disk.lock().1.clone()).expect("text");
        let lines: Vec<&str> = written.lines().collect();
        assert!(lines.len() == 3 && !written.contains('\u{1b}'), "{written}");
        let field = |line, name: &str| serde_json::from_str::<serde_json::Value>(line).expect("JSON")[name].clone();
        assert_eq!([field(lines[1], "user"), field(lines[2], "message")], [text; 2]);
    }

    #[test]
    fn a_fatal_message_is_flushed_before_the_process_exits() {
        let disk = Arc::new(Mutex::new((1000, Vec::new())));
        let log = Log::start(Disk(disk.clone())).expect("started");
        let subscriber = tracing_subscriber::fmt().with_writer(log).with_ansi(false).finish();
        tracing::subscriber::with_default(
            subscriber,
            || tracing::error!(target: quorate_raft::FATAL, "the disk is on fire"),
        );
        assert!(String::from_utf8_lossy(&disk.lock().1).contains("the disk is on fire\n"));
    }
}
