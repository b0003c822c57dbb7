//! The file with which a user of NATS logs in: a JWT, and the seed of the key that signs the server's challenge.

use std::path::Path;

use async_nats::{Auth, AuthError};
use nkeys::KeyPair;

use crate::{BrokerError, clients::files};

pub(super) struct Creds {
    jwt: String,
    key: KeyPair,
}

impl Creds {
    /// The library reads such files too, but not together with a callback for the login.
    pub(super) async fn read(file: &Path) -> Result<Self, BrokerError> {
        let text = files::secret(file).await?;
        let below = |title: &str| text.lines().skip_while(|line| !line.contains(title)).nth(1).map(str::trim);
        let key = below("BEGIN USER NKEY SEED").and_then(|seed| KeyPair::from_seed(seed).ok());
        let creds = below("BEGIN NATS USER JWT").zip(key).map(|(jwt, key)| Self { jwt: jwt.to_owned(), key });
        creds.ok_or_else(|| files::unusable(file, "it lacks the JWT or the seed of a user"))
    }

    pub(super) fn answer(&self, challenge: &[u8]) -> Result<Auth, AuthError> {
        let mut login = Auth::new();
        login.jwt = Some(self.jwt.clone());
        login.signature = Some(self.key.sign(challenge).map_err(AuthError::new)?);
        Ok(login)
    }
}
