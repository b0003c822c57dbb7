//! Reads quotes and trades from message brokers.
