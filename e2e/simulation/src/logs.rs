//! Captures the logs of providers, to search them for secrets.

use std::{cell::RefCell, io, sync::Once};

use tracing_subscriber::{filter::dynamic_filter_fn, layer::SubscriberExt};

thread_local! {
    /// What this thread has logged, while it captures.
    static CAPTURED: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

/// The logs of this thread since the creation of this value.
pub struct CapturedLogs(());

impl CapturedLogs {
    /// Starts to capture.
    pub fn start() -> Self {
        static SUBSCRIPTION: Once = Once::new();
        SUBSCRIPTION.call_once(subscribe);
        CAPTURED.set(Some(Vec::new()));
        Self(())
    }

    /// Ends the capture, and returns the first line that contains one of the secrets.
    #[expect(
        clippy::unused_self,
        reason = "the value stands for the state of its thread"
    )]
    pub fn find(self, secrets: &[String]) -> Option<String> {
        let text = CAPTURED.take().unwrap_or_default();
        String::from_utf8_lossy(&text)
            .lines()
            .find(|line| secrets.iter().any(|secret| line.contains(secret)))
            .map(str::to_owned)
    }
}

impl Drop for CapturedLogs {
    fn drop(&mut self) {
        CAPTURED.set(None);
    }
}

/// Sets one subscriber for all threads. With one for each thread, `tracing` would disable a log
/// statement for all of them if a thread without a subscriber reached it first.
fn subscribe() {
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_ansi(false)
        .with_writer(|| Capture)
        .finish()
        .with(dynamic_filter_fn(|_, _| {
            CAPTURED.with_borrow(Option::is_some)
        }));
    // `replay --log` has set its own, which prints the logs instead.
    drop(tracing::subscriber::set_global_default(subscriber));
}

struct Capture;

impl io::Write for Capture {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        CAPTURED.with_borrow_mut(|captured| {
            if let Some(captured) = captured {
                captured.extend_from_slice(text);
            }
        });
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn log_in(key: &str) {
        tracing::debug!(key, "logging in");
    }

    #[test]
    fn each_capture_has_only_the_lines_of_its_thread_and_time() {
        let secrets = ["hunter2".to_owned()];
        let first = CapturedLogs::start();
        thread::spawn(|| log_in("hunter2")).join().unwrap();
        log_in("public");
        assert_eq!(first.find(&secrets), None);

        let second = CapturedLogs::start();
        log_in("hunter2");
        let line = second.find(&secrets).unwrap();
        assert!(line.contains("logging in"), "{line}");

        log_in("hunter2");
        assert_eq!(CapturedLogs::start().find(&secrets), None);
    }
}
