//! MQTT, CoAP and the sessions of devices.

pub(crate) mod coap;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod messages;
pub(crate) mod mqtt;
