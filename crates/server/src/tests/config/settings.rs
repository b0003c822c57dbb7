//! Whether a setting is set, or only has its default.

use super::*;

#[test]
fn defaults_do_not_count_as_set() {
    let own = settings("channel = [{pattern = 'room:*', kind = 'app'}]", &[]);
    assert_eq!((own.custom_channels.len(), own.has_channel_rules, own.is_anonymous_write_set), (1, false, false));
    assert!(settings("auth.anonymous.write = false", &[]).is_anonymous_write_set);
}
