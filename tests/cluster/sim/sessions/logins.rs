//! Sessions with several connections: tabs, changed networks, renewed tokens and shared ones.

use std::{collections::BTreeMap, time::Duration};

use tickwire_presence::{ConnectionId, SessionQuery};

use super::{Connection, HONEST_USERS, NODES, USERS, World, name};

/// The tabs of a device, which use up the allowance of its session.
const TABS: u8 = 2;

/// How long a node keeps a connection whose network has gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Honest users have as many devices as they may, whose tokens name their login. All tabs of a device change their
/// network together, and every other device has stock clients.
pub(super) fn devices(seed: u64) -> Result<(), String> {
    let mut world = World::with_right_clocks(seed);
    for _ in 0..600 {
        world.cause_fault();
        let user = world.random.usize(..HONEST_USERS);
        let device = world.random.usize(..world.limit());
        let is_of_device = |it: &Connection| it.user == user && it.state.logins == [device as u64];
        let open = world.connections.iter().filter(|it| is_of_device(it) && it.closes_at.is_none()).count();

        if open < TABS.into() || world.random.u8(..8) == 0 {
            world.lose_network(is_of_device);
            for tab in 0..TABS {
                let client = (user + device).is_multiple_of(2).then_some((device as u64) << 8 | u64::from(tab));
                world.connect_as(user, false, vec![device as u64], client);
            }
        }
        world.step(true)?;
    }

    world.settle()
}

/// The tokens name no login. The tabs of a device begin with the same one, and each gets its own when it reconnects.
pub(super) fn renewed_tokens(seed: u64) -> Result<(), String> {
    let mut world = World::with_right_clocks(seed);
    let tabs = world.limit() as u64 * u64::from(TABS);
    for user in 0..HONEST_USERS {
        (0..tabs).for_each(|tab| world.connect_as(user, false, vec![tab / u64::from(TABS)], Some(tab)));
    }
    world.settle()?;

    for _ in 0..600 {
        if world.random.u8(..4) == 0 {
            let user = world.random.usize(..HONEST_USERS);
            let client = Some(world.random.u64(..tabs));
            let token = world.random.u64(tabs..);
            world.lose_network(|it| it.user == user && it.state.client == client);
            world.connect_as(user, false, vec![token], client);
        }
        world.step(false)?;
    }

    let rest = world.settle();
    if world.connections.iter().any(|it| it.closes_at.is_some()) {
        return Err("a predecessor stays".to_owned());
    }
    rest
}

/// Users pass a few tokens around, and renew one with another in connections that they leave at once.
pub(super) fn shared_tokens(seed: u64) -> Result<(), String> {
    let mut world = World::with_right_clocks(seed);
    let policy = world.nodes[0].policy;
    world.nodes.iter_mut().for_each(|node| node.policy = policy);
    let limit = world.limit() as u64;

    for user in HONEST_USERS..USERS {
        (0..limit).for_each(|token| world.connect_as(user, false, vec![token], None));
        for step in 0..40 {
            world.cause_fault();
            let [token, other] = [(); 2].map(|()| world.random.u64(..=limit));
            match (user % 2, step) {
                // Two logins seem to be one just while another one is checked.
                (0, 30) => {
                    world.connect_as(user, false, vec![limit], None);
                    world.tie_briefly(user, [0, 1]);
                }
                (1, 10..) if world.random.bool() => world.connect_as(user, false, vec![token], None),
                (1, 10..) if world.random.bool() => world.tie_briefly(user, [token, other]),
                _ => {}
            }
            world.step(true)?;
        }
    }
    world.settle()?;

    for user in HONEST_USERS..USERS {
        let sessions = world.sessions_of(user);
        if sessions.len() > world.limit() {
            return Err(format!("{} sessions remain for user {user}", sessions.len()));
        }
        if let Some(connections) = sessions.values().find(|connections| **connections > TABS) {
            return Err(format!("{connections} connections remain in a session of user {user}"));
        }
    }
    Ok(())
}

impl World {
    /// With a wrong clock, a dead connection can seem newer than its successor.
    fn with_right_clocks(seed: u64) -> Self {
        let mut world = Self { keeps_settings: true, ..Self::new(seed) };
        world.nodes.iter_mut().for_each(|node| node.clock_offset_us = 1);
        world
    }

    fn lose_network(&mut self, is_affected: impl Fn(&Connection) -> bool) {
        for connection in self.connections.iter_mut().filter(|it| is_affected(it)) {
            connection.closes_at.get_or_insert(self.now + IDLE_TIMEOUT);
        }
    }

    fn tie_briefly(&mut self, user: usize, tokens: [u64; 2]) {
        let known = self.connections.len();
        self.connect_as(user, false, tokens.into(), None);
        if let Some(connection) = self.connections.get_mut(known) {
            connection.closes_at = Some(self.now + Duration::from_millis(self.random.u64(..400)));
        }
    }

    fn settle(&mut self) -> Result<(), String> {
        self.heal();
        (0..400).try_for_each(|_| self.step(false))?;
        self.expect_rest()
    }

    /// The number of connections in each session that the nodes name.
    fn sessions_of(&mut self, user: usize) -> BTreeMap<ConnectionId, u8> {
        let query = [SessionQuery { user: name(user), announces: false }];
        let mut sessions = BTreeMap::new();
        for node in 0..NODES {
            for connection in self.nodes[node].rule.answer(&query, self.now).concat() {
                *sessions.entry(connection.session).or_default() += 1;
            }
        }
        sessions
    }
}
