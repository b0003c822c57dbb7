//! Returns the `[[sink]]` entries from the recorded settings, as `added` does for other settings.

use tickwire_sinks::sink::{AllRefused, Destination, Format, HttpSettings, SinkConfig, SinkStart, UrlSetting, What};
use tickwire_sinks::unstable::{PointTime, SinkSettings};

use super::{Config, parse_duration};

impl Config {
    /// All sinks, in the order of the file.
    pub(crate) fn sinks(&self) -> Vec<SinkSettings> {
        (0..).map_while(|index| self.sink(&format!("sink[{index}]"))).collect()
    }

    fn sink(&self, entry: &str) -> Option<SinkSettings> {
        let text = |key: &str| self.added::<String>(&format!("{entry}.{key}"));
        let what = match &*text("what")? {
            "quotes" => What::Quotes,
            "trades" => What::Trades,
            "latest" => What::Latest,
            _ => What::Bars(text("interval")?.parse().ok()?),
        };
        let format = match &*text("format")? {
            "json" => Format::Json,
            "line" => Format::Line { table: text("table")? },
            _ => Format::Protobuf,
        };
        let destination = match self.connection(entry) {
            Some(connection) => Destination::Broker { connection, topic: text("topic")? },
            None => Destination::Http(HttpSettings {
                url: text("url").map(UrlSetting::Text).or_else(|| Some(UrlSetting::File(text("url_file")?.into())))?,
                login: text("username").zip(text("password_file").map(Into::into)),
                headers_file: text("headers_file").map(Into::into),
                tls: self.tls_files(entry),
                timeout: parse_duration(&text("timeout")?)?,
            }),
        };
        let symbols: Vec<String> = self.added(&format!("{entry}.symbols"))?;
        let config = SinkConfig {
            name: text("name")?,
            what,
            symbols: symbols.iter().map(|pattern| pattern.parse().ok()).collect::<Option<_>>()?,
            format,
            every: parse_duration(&text("every")?)?,
            batch_rows: self.added(&format!("{entry}.batch_rows"))?,
            start: if text("start").as_deref() == Some("newest") { SinkStart::Newest } else { SinkStart::Oldest },
            all_refused: if text("all_refused")? == "skip" { AllRefused::Skip } else { AllRefused::Wait },
            destination,
        };
        let time = if text("time").as_deref() == Some("ts") { PointTime::Published } else { PointTime::Accepted };
        Some(SinkSettings { config, connection: self.connection_options(entry), time })
    }
}
