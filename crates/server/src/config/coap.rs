//! The addresses and settings of CoAP.

use std::net::SocketAddr;

use tickwire_coap::{Settings, dtls::DtlsLimits};

/// `listen.coap`, `listen.coaps` and `[coap]`.
#[derive(Debug, Clone)]
pub(crate) struct CoapConfig {
    pub(crate) plain: Option<SocketAddr>,
    pub(crate) secure: Option<SocketAddr>,
    pub(crate) settings: Settings,
    pub(crate) dtls: DtlsLimits,
}
