//! Lets devices connect over MQTT and CoAP. They read quotes, exchange messages with clients of other protocols, and
//! receive commands, in sessions that survive reconnects and follow them from node to node. `docs/mqtt.md` and
//! `docs/coap.md` describe this for users.
//!
//! # Where things are
//!
//! The three crates inside this folder do no I/O, so the simulator can run them under faults. `broker` has the
//! sessions, subscriptions and retained messages, and `mqtt` and `coap` have the two protocols. This crate connects
//! them with a node:
//!
//! | Module | Job |
//! | --- | --- |
//! | [`extension`] | Binds the ports, and registers everything below with the node. Start here. |
//! | [`messages`] | Runs the broker, and checks the permissions of devices. |
//! | `mqtt`, `coap` | The *gateways*, which own the sockets and turn packets into calls of the broker. |
//! | `http`, `grpc` | The routes that list devices and send them commands. |
//! | [`metrics`], `views` | What operators see. |
//! | [`effects`] | Checks the messages and commands that scripts and custom code send. |
//!
//! # The way of an MQTT message
//!
//! 1. A socket worker reads a PUBLISH, and [`messages`] checks the topic's kind and the client's permissions.
//! 2. The broker gives the message an id. A duplicate with QoS 2 gets the same id even at another node, so that the
//!    subscribers' sessions can drop it.
//! 3. The message goes to the subscribed sessions of this node, and to the other nodes that have subscribers. For an
//!    unreachable node, it is kept until that returns.
//! 4. Each session queues the message and wakes its connection. A full queue affects no other subscriber.
//! 5. The publisher gets its acknowledgement when all of this is done. A slow subscriber can delay it.
//!
//! A session lives at the node of its newest connection, its *holder*. When the client reconnects elsewhere, the former
//! holder hands the session over, and forwards its messages until all nodes have confirmed that none is still in
//! flight.
//!
//! # The way of a CoAP request
//!
//! The gateway finds the client by its session token. Logins are hidden retained messages, so every node has them. It
//! drops a retransmission, or passes the message to the broker, and the ACK carries the result. The holder sends one
//! confirmable notification at a time, and that message stays in the session until the client acknowledges it.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod coap;
pub mod effects;
pub mod extension;
mod grpc;
mod http;
pub mod login;
pub mod messages;
pub mod metrics;
mod mqtt;
pub mod settings;
mod views;
