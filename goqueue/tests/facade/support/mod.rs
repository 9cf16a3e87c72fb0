//! What several tests share: the backends, and reading the log.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

#[path = "../../../../rigs/backends.rs"]
mod backends;

pub(crate) use backends::*;

/// Returns what this thread logs during some work, from this level on.
#[cfg(feature = "memory")]
pub(crate) async fn logged(level: tracing::Level, work: impl Future<Output: Sized>) -> String {
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Text(Arc<Mutex<Vec<u8>>>);
    impl std::io::Write for Text {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let text = Text::default();
    let writer = text.clone();
    let subscriber = tracing_subscriber::fmt().with_max_level(level);
    let _guard =
        crate::capture::Capture::capture(subscriber.with_writer(move || writer.clone()).finish());
    work.await;
    String::from_utf8(text.0.lock().unwrap().clone()).unwrap()
}
