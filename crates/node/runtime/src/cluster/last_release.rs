//! What a node does only for peers of version 0.7.0.

use tickwire_cluster::Secrets;
use tickwire_config::{Config, Secret};

/// The secrets that all nodes of the cluster share. The first one signs, and both are accepted.
///
/// If the configured secret ends in a newline, nodes of 0.7.0 sign with that newline, so this form comes first. A key
/// rotation leaves no room for a third text, so both secrets then keep their newlines.
pub fn secrets(config: &Config) -> Secrets {
    let cluster = &config.cluster;
    let secret = cluster.secret.as_ref();
    let current = secret.map(|secret| secret.alternative_text().unwrap_or(secret.expose()));
    let previous = match &cluster.secret_previous {
        Some(previous) => Some(previous.alternative_text().unwrap_or(previous.expose())),
        None => secret.filter(|secret| secret.alternative_text().is_some()).map(Secret::expose),
    };
    Secrets::new(&cluster.name, current, previous)
}

#[cfg(test)]
mod tests {
    use tickwire_config::Sources;

    use super::*;

    fn config(env: &[(&str, &str)]) -> Config {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Config::load(Sources { env, ..Sources::default() }, &[]).unwrap()
    }

    #[test]
    fn secret_with_newline_is_accepted_in_both_forms_and_signs_as_in_the_last_release() {
        const SECRET: &str = "0123456789abcdef0123456789abcdef";
        let with_newline = format!("{SECRET}\n");
        let key = |secret: &str| Secrets::new("tickwire", Some(secret.as_bytes()), None).keys(&[b"p"]).next().unwrap();
        let keys = |env: &[(&str, &str)]| secrets(&config(env)).keys(&[b"p"]).collect::<Vec<_>>();
        assert_eq!(keys(&[("TICKWIRE_CLUSTER__SECRET", &with_newline)]), [key(&with_newline), key(SECRET)]);
        assert_eq!(keys(&[("TICKWIRE_CLUSTER__SECRET", SECRET)]), [key(SECRET)]);
        let next = "a-new-secret-of-thirty-two-bytes!";
        let rotation = [("TICKWIRE_CLUSTER__SECRET", next), ("TICKWIRE_CLUSTER__SECRET_PREVIOUS", &with_newline)];
        assert_eq!(keys(&rotation), [key(next), key(&with_newline)]);
    }
}
