//! Adds custom listeners to a program.

use std::sync::Arc;

use tickwire_custom::{CustomFuture, ListenerEntry};

use crate::{App, Connection, Error, app::typed};

impl<T: Send + Sync + 'static> App<T> {
    /// Adds a TCP listener with your own protocol. Its address is the setting `listen.app.NAME`, or
    /// `listen.app_tls.NAME` with TLS.
    ///
    /// `serve` runs for each connection. Limits and proxies are the same as for MQTT. A panic closes only this
    /// connection. Your own errors are reported while the connection is open. [`Error::refused`] and the errors of
    /// Tickwire's functions are not reported.
    ///
    /// ```no_run
    /// use std::sync::Arc;
    /// use tickwire::{App, Connection, Error};
    /// use tokio::io::{AsyncReadExt, AsyncWriteExt};
    ///
    /// /// The client sends an API key of 32 bytes, and gets a line for each update.
    /// async fn display(_: Arc<()>, mut connection: Connection) -> Result<(), Error> {
    ///     let mut key = [0; 32];
    ///     connection.read_exact(&mut key).await?;
    ///     let mut session = connection.login(str::from_utf8(&key)?).await?;
    ///     session.subscribe("ticker/EURUSD").await?;
    ///     loop {
    ///         let message = session.receive().await?;
    ///         connection.write_all(&[message.payload(), b"\n"].concat()).await?;
    ///         connection.flush().await?;
    ///     }
    /// }
    ///
    /// App::new(async |_node| Ok(())).port("displays", display).main();
    /// ```
    pub fn port<F>(
        mut self,
        name: &'static str,
        serve: impl Fn(Arc<T>, Connection) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let serve = move |value, connection| Box::pin(serve(typed(value), connection)) as CustomFuture<_>;
        self.program.listeners.push(ListenerEntry { name, serve: Arc::new(serve) });
        self
    }
}
