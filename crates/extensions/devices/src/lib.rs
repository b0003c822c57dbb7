//! Devices reach the ticker by MQTT and CoAP, keep sessions across connections and nodes, and exchange messages and commands.
//!
//! The crate `broker` has the rules for sessions, and the crates `mqtt` and `coap` have the protocols. None of them has sockets or a clock, so the
//! simulator runs them. Here, [`messages`] connects the broker with the node, and [`mqtt`] and [`coap`] are its gateways.
//!
//! # A message
//!
//! 1. A worker reads a PUBLISH, and [`messages`] checks the kind of the topic and the client's permissions.
//! 2. The broker gives the message an id. A duplicate with QoS 2 gets the same id, even at another node, so receivers drop it.
//! 3. The message goes to the subscribed sessions of this node, and to the nodes with subscribers. It is kept for nodes that cannot be reached.
//! 4. Each session queues it under its own lock, and wakes its connection. A full session loses only its own copy.
//! 5. The publisher gets its acknowledgement when all these nodes have the message, or it is kept for them. It also waits for a slow subscriber.
//! 6. The node with the newest connection of a session is its *holder*. A former holder forwards messages to it, and forgets the session when all
//!    nodes have confirmed that nothing more is on its way.
//!
//! # A CoAP request
//!
//! The gateway finds the client by its token. Logins are hidden retained messages, so every node has them. The gateway recognises a retransmission,
//! or passes the message to the broker, and the ACK carries the result. A holder sends one confirmable notification at a time, and the message
//! stays in the session until its ACK. The ADR *coap* has the rules for new addresses and lost nodes.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod coap;
pub mod effects;
pub mod extension;
mod grpc;
mod http;
pub mod messages;
mod mqtt;
mod views;
