//! Renews the token of an open socket. Clients send the event `access_token` on any joined topic, as the clients of
//! Supabase do.
//!
//! The permissions of the new token apply at once. Topics that it does not cover are closed.

use std::{sync::Arc, time::Instant};

use serde::Deserialize;
use serde_json::json;
use tickwire_access::{
    gate,
    gate::{Denied, SocketOwner},
    permissions::Actor,
    settings::ActiveSettings,
};
use tickwire_auth::{Principal, is_credential, unix_now};
use tickwire_channels::{Common, Context, Flow, Renewal, Router, Status};
use tickwire_pubsub::{Payload, Topic};
use tickwire_runtime::{metrics, telemetry};
use tickwire_topics::reading::Catalog;

/// The name of the event.
const EVENT: &str = "access_token";

/// Handles new tokens of sockets.
#[derive(Debug, Clone)]
pub struct Renewer {
    settings: Arc<ActiveSettings>,
    catalog: Arc<Catalog>,
    /// Topics of the demo endpoint. They take precedence over all others and have no access rules.
    exempt: Router,
}

/// The payload of the event. Other members are ignored.
#[derive(Deserialize)]
struct TokenPayload {
    access_token: Option<String>,
    token: Option<String>,
}

/// Why a new token is refused. The socket keeps its old one.
#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error("the payload has no token; expected {{\"access_token\": \"…\"}}")]
    NoToken,
    #[error("too many new tokens on this socket; try again in a moment")]
    TooOften,
    #[error("the token belongs to another user than the socket; open a new socket with it")]
    AnotherUser,
    #[error(transparent)]
    Credential(#[from] Denied),
}

impl RenewalError {
    fn code(&self) -> &'static str {
        match self {
            Self::NoToken => "invalid_params",
            Self::TooOften => "busy",
            Self::AnotherUser => "user_mismatch",
            Self::Credential(error) => error.code(),
        }
    }
}

impl Renewer {
    /// Accepts the tokens that the settings accept, and closes the topics that the new permissions do not cover. Topics
    /// of `exempt` stay open.
    pub fn new(settings: Arc<ActiveSettings>, catalog: Arc<Catalog>, exempt: Router) -> Self {
        Self { settings, catalog, exempt }
    }

    fn covers(&self, principal: &Principal, topic: &Topic) -> bool {
        let has_permission =
            |route| self.catalog.check_permission(&self.settings, route, Actor::Client(principal), topic).is_ok();
        self.exempt.find(topic).is_some() || self.settings.route_of(topic).is_some_and(has_permission)
    }

    /// Checks that the token belongs to the user of the socket, and applies its permissions.
    fn accept(
        &self,
        owner: &SocketOwner,
        token: &str,
        principal: Principal,
    ) -> Result<(Renewal, Payload), RenewalError> {
        if owner.principal().user() != principal.user() {
            return Err(RenewalError::AnotherUser);
        }
        let expires_at = gate::expiry(&principal);
        let reply = accepted(principal.expires_at());
        let principal = owner.renew(principal, token);
        let renewer = self.clone();
        let keeps = move |topic: &Topic| {
            let covered = renewer.covers(&principal, topic);
            if !covered {
                metrics::refused("rights_withdrawn");
            }
            covered
        };
        Ok((Renewal { expires_at, keeps: Box::new(keeps) }, reply))
    }

    fn take(&self, payload: &Payload, context: &mut Context<'_>) -> Result<(), RenewalError> {
        let socket = Arc::clone(context.socket());
        let owner = gate::owner(&socket).ok_or(RenewalError::TooOften)?;
        let token = token_of(payload).ok_or(RenewalError::NoToken)?;
        // Clients send the same token on each of their topics.
        if owner.is_renewed_with(&token) {
            context.reply(Status::Ok, accepted(owner.principal().expires_at()));
            return Ok(());
        }
        if !owner.may_renew(Instant::now()) {
            return Err(RenewalError::TooOften);
        }
        match self.settings.auth.try_token(&token, unix_now()) {
            Ok(principal) if !principal.awaits_limit() => {
                self.settings.report_unknown_groups(&principal);
                let principal = self.settings.fixed.revocations.identified(principal);
                let (renewal, reply) = self.accept(owner, &token, principal)?;
                context.reply(Status::Ok, reply);
                context.renew(renewal);
            }
            Err(refused) if !refused.newer_keys_may_help => return Err(Denied::from(refused.error).into()),
            // The token needs newer keys, or a call of the script `rights`.
            _ => {
                let (renewer, handle) = (self.clone(), context.handle().clone());
                context.defer(async move {
                    let settings = &renewer.settings;
                    let identified = async {
                        settings
                            .apply_permissions(settings.auth.identify_token(&token).await?, Some(socket.peer.ip()))
                            .await
                    };
                    let taken = match identified.await {
                        Err(error) => Err(error.into()),
                        Ok(principal) => match gate::owner(&socket) {
                            Some(owner) => renewer.accept(owner, &token, principal),
                            None => Err(RenewalError::TooOften),
                        },
                    };
                    match taken {
                        Ok((renewal, reply)) => {
                            // If the channel has closed, its socket may still be open. If the socket has closed too,
                            // there is nothing to renew.
                            let _ = handle.renew(renewal);
                            (Status::Ok, reply)
                        }
                        Err(error) => (Status::Error, refusal(&error)),
                    }
                });
            }
        }
        Ok(())
    }
}

impl Common for Renewer {
    fn handle(&self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Option<Flow> {
        if event != EVENT || self.exempt.find(context.topic()).is_some() {
            return None;
        }
        if let Err(error) = self.take(payload, context) {
            context.reply(Status::Error, refusal(&error));
        }
        Some(Flow::Continue)
    }
}

fn token_of(payload: &Payload) -> Option<String> {
    let Payload::Json(json) = payload else { return None };
    let payload: TokenPayload = serde_json::from_slice(json).ok()?;
    payload.access_token.or(payload.token).filter(|token| is_credential(token))
}

fn accepted(expires_at: Option<u64>) -> Payload {
    Payload::Json(json!({ "expires_at": expires_at }).to_string().into())
}

/// Counts and logs a refusal.
fn refusal(error: &RenewalError) -> Payload {
    telemetry::refused(error.code(), "new token for a socket refused", error);
    Payload::Json(json!({"reason": error.code(), "message": error.to_string()}).to_string().into())
}
