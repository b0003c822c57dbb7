//! Records the log of all nodes. It is printed if a run fails, and an error in the log fails the run.

use std::{
    fmt, io,
    sync::{Arc, Mutex},
};

use tracing_subscriber::{
    EnvFilter,
    fmt::{format::Writer, time::FormatTime},
    util::SubscriberInitExt as _,
};

/// The recorded log.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Records the log of this thread until the guard is dropped. `TICKWIRE_TURMOIL_LOG=debug` includes all levels.
    pub(crate) fn begin() -> (Self, impl Drop) {
        let log = Self::default();
        let writer = log.clone();
        let filter =
            std::env::var("TICKWIRE_TURMOIL_LOG").unwrap_or_else(|_| "info,turmoil=warn,turmoil::sim=info".to_owned());
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(filter))
            .with_writer(move || writer.clone())
            .with_timer(SimulatedTime)
            .with_ansi(false);
        (log, subscriber.finish().set_default())
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:9.3}", turmoil::sim_elapsed().unwrap_or_default().as_secs_f64())
    }
}
