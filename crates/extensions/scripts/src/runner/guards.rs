//! Runs the guards, for the core's `Authorizer` and for Phoenix channels. A guard that fails or is missing refuses the
//! client.

use std::{fmt, net::IpAddr, sync::Arc};

use futures_util::future::BoxFuture;
use tickwire_access::authorizer::{Authorizer, GuardRefusal, GuardedClient, UntypedMessage};
use tickwire_auth::{Identity, Principal};
use tickwire_logic::{Answer, Call, Client, ClientKind, Hook};
use tickwire_pubsub::{Pattern, Payload};
use tickwire_runtime::telemetry;
use tokio::sync::oneshot;

use super::{CallResult, Caller, Job, Member, Release, Runner, Script, job::Callback, members::Stay};

/// A client as scripts see it.
pub(crate) fn client_of(principal: &Principal, address: Option<IpAddr>) -> Client {
    script_client(&GuardedClient::new(principal, address))
}

fn script_client(GuardedClient { identity, address }: &GuardedClient) -> Client {
    let (kind, user) = match identity.clone() {
        Identity::User(user) => (ClientKind::Token, user),
        Identity::ApiKey(name) => (ClientKind::Key, Some(name)),
        Identity::Certificate(name) => (ClientKind::Certificate, Some(name)),
        Identity::Anonymous => (ClientKind::Anonymous, None),
    };
    Client { user, kind, address: address.map(|it| it.to_canonical()), claims: None }
}

/// An accepted join.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) member: Member,
    /// The value for the reply.
    pub(crate) extra: Option<Payload>,
    pub(crate) release: Release,
}

impl Authorizer for Runner {
    fn rights<'a>(
        &'a self,
        name: &'a str,
        principal: &'a Principal,
        address: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<Vec<Pattern>, GuardRefusal>> {
        Box::pin(async move {
            let script = self.find(name).ok_or(GuardRefusal::Unavailable)?;
            let claims = principal.claims().and_then(|claims| serde_json::from_slice(claims).ok());
            match self.ask(&script, Call::Rights { client: Client { claims, ..client_of(principal, address) } }).await?
            {
                Answer::Rights(patterns) => Ok(patterns),
                _ => Err(GuardRefusal::Failed),
            }
        })
    }

    fn admits_without_join(&self, name: &str, principal: &Principal) -> Option<bool> {
        let script = self.find(name)?;
        let version = script.version_for(principal.name().map_or("", |user| user)).filter(|it| it.guards_topics())?;
        // An anonymous client's version depends on its address, which is unknown here, so all versions count.
        Some(!if principal.name().is_some() {
            version.manifest().has(Hook::Join)
        } else {
            script.running().has(Hook::Join)
        })
    }

    fn trusts(&self, topic: &str) -> bool {
        self.trusted.load().contains_key(topic)
    }

    fn hides(&self, topic: &str) -> bool {
        self.trusted.load().get(topic) == Some(&true)
    }

    fn pass<'a>(
        self: Arc<Self>,
        name: &'a str,
        client: &'a GuardedClient,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<(), GuardRefusal>> {
        Box::pin(async move {
            let client = script_client(client);
            let admitted = self.ask_join(name, client.clone(), topic, Payload::empty(), Stay::OneRead).await;
            admitted.map(drop).inspect_err(|refusal| self.report(name, &client, refusal))
        })
    }

    fn follow<'a>(
        self: Arc<Self>,
        name: &'a str,
        client: &'a GuardedClient,
        topic: &'a str,
        expel: Box<dyn Fn() + Send>,
    ) -> BoxFuture<'a, Result<Box<dyn fmt::Debug + Send + Sync>, GuardRefusal>> {
        Box::pin(async move {
            let admitted = self.join(name, script_client(client), topic, Payload::empty()).await?;
            admitted.member.on_expulsion(expel);
            Ok(Box::new(admitted.member) as _)
        })
    }

    fn check_message(
        &self,
        name: &str,
        client: &GuardedClient,
        UntypedMessage { topic, event, bytes, parsed }: UntypedMessage<'_>,
        decided: Box<dyn FnOnce(Result<Payload, GuardRefusal>) + Send>,
    ) {
        let client = script_client(client);
        let payload = if self.takes_bytes(name, &client) { Payload::Binary(bytes.clone()) } else { parsed };
        let message = GuardedMessage { client, topic: topic.into(), event: event.into(), payload };
        self.message(name, message, Caller::InTask, move |decision, _| decided(decision));
    }
}

impl Runner {
    /// Asks whether a client may join a topic. Refusals are reported here.
    pub(crate) async fn join(
        self: &Arc<Self>,
        name: &str,
        client: Client,
        topic: &str,
        params: Payload,
    ) -> Result<Admission, GuardRefusal> {
        self.ask_join(name, client.clone(), topic, params, Stay::Lasting)
            .await
            .inspect_err(|refusal| self.report(name, &client, refusal))
    }

    async fn ask_join(
        self: &Arc<Self>,
        name: &str,
        client: Client,
        topic: &str,
        params: Payload,
        stay: Stay,
    ) -> Result<Admission, GuardRefusal> {
        let script = self.find(name).ok_or(GuardRefusal::Unavailable)?;
        let topic: Arc<str> = topic.into();
        let call = Call::Join { client: client.clone(), topic: Arc::clone(&topic), params };
        let (sender, admission) = oneshot::channel();

        let member = Member::new(self, &script, client, topic, stay);
        let receipt = member.receipt();
        // If the client has given up in the meantime, the member is dropped here. So each accepted join has its
        // `leave`.
        let admit = move |result, release| {
            let admitted = accepted(result).map(|extra| Admission { member: member.admitted(), extra, release });
            drop(sender.send(admitted));
        };
        self.submit(Job::new(&script, call, Caller::anywhere(admit)).with_receipt(receipt));
        admission.await.unwrap_or(Err(GuardRefusal::Unavailable))
    }

    /// Asks whether a message may be sent. `decided` gets the payload to send. Refusals are reported here.
    pub(crate) fn message(
        &self,
        name: &str,
        message: GuardedMessage,
        caller: fn(Callback) -> Caller,
        decided: impl FnOnce(Result<Payload, GuardRefusal>, Release) + Send + 'static,
    ) {
        let GuardedMessage { client, topic, event, payload } = message;
        let Some(script) = self.find(name) else {
            self.report(name, &client, &GuardRefusal::Unavailable);
            return decided(Err(GuardRefusal::Unavailable), Release::default());
        };

        let call = Call::Message { client, topic, event, payload: payload.clone() };
        let subject = call.subject();
        let guard = Arc::clone(&script);
        let decide = move |result, release| {
            let decision = accepted(result).map(|replaced| replaced.map_or(payload, normalized));
            decided(decision.inspect_err(|refusal| report(&guard.label_for(&subject), refusal)), release);
        };
        self.call(&script, call, caller(Box::new(decide)));
    }

    /// Counts and logs a refusal.
    pub(crate) fn report(&self, name: &str, client: &Client, refusal: &GuardRefusal) {
        report(&self.find(name).map_or_else(|| name.to_owned(), |script| script.label_for(&client.subject())), refusal);
    }
}

/// The message of a client, for the hook `message`.
#[derive(Debug)]
pub(crate) struct GuardedMessage {
    pub(crate) client: Client,
    pub(crate) topic: Arc<str>,
    pub(crate) event: Arc<str>,
    pub(crate) payload: Payload,
}

/// Counts and logs a refusal.
fn report(label: &str, refusal: &GuardRefusal) {
    telemetry::refused(refusal.code(), "a guard refuses a client", &format_args!("{label}: {}", refusal.reason()));
}

fn accepted(result: CallResult) -> Result<Option<Payload>, GuardRefusal> {
    match result? {
        Answer::Accept(value) => Ok(value),
        Answer::Refuse(reason) => Err(GuardRefusal::Refused(reason)),
        _ => Err(GuardRefusal::Failed),
    }
}

/// Normalizes JSON like that from clients: on one line, and with each key once. Invalid JSON becomes bytes.
pub(crate) fn normalized(payload: Payload) -> Payload {
    match payload {
        Payload::Json(json) => tickwire_channels::json::canonical(&json).map_or(Payload::Binary(json), Payload::Json),
        binary => binary,
    }
}

impl Script {
    /// `NAME@VERSION` for a user, symbol or device.
    fn label_for(&self, subject: &str) -> String {
        self.version_for(subject).map_or_else(|| self.name.to_string(), |version| version.stats.label.clone())
    }
}
