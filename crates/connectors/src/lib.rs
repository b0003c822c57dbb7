//! Clients of message brokers. They know only bytes.
