//! Runs that must succeed with every seed.

use super::{scenarios, try_all};

#[test]
fn slow_nodes_keep_the_order_and_serve_one_member() {
    try_all(scenarios::slow_nodes);
}

#[test]
fn moves_and_restarts_lose_and_repeat_nothing() {
    try_all(scenarios::moves_and_restarts);
}

#[test]
fn faults_lose_no_acknowledged_message() {
    try_all(scenarios::faults);
}
