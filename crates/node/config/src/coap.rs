//! The addresses and settings of CoAP.

use std::net::SocketAddr;

use tickwire_coap::{Settings, dtls::DtlsLimits};

/// `listen.coap`, `listen.coaps` and `[coap]`.
#[derive(Debug, Clone)]
pub struct CoapConfig {
    pub plain: Option<SocketAddr>,
    pub secure: Option<SocketAddr>,
    pub settings: Settings,
    pub dtls: DtlsLimits,
}
