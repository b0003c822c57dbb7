//! `tickwire token`

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::{Value, json};
use tickwire_auth::{Grant, Pattern, Signer, SigningKey, TokenAlgorithm, mint_with_claims, unix_now};
use tickwire_config::{DevKey, JwtConfig, Secret};
use tickwire_trust::{read_pem, read_text};

use crate::{
    config::ConfigArgs,
    failure::{Failure, Outcome},
    output,
    remote::{self, Url},
};

/// A key or a secret has a few lines. This limit keeps a wrong path from filling the memory.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// Create a client token for development
///
/// The key that signs it is the private key of --key, the secret in --secret-file, auth.jwt.hs256_secret of the configuration, or the
/// development secret of the server at --url.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire token --sub alice --allow 'ticker:*'
  tickwire token --sub bob --allow 'ticker:*' --allow room:lobby --ttl 15m
  tickwire watch EURUSD --token \"$(tickwire token --sub alice --allow '*')\"
  tickwire token --sub ci --claim roles=trader -c tickwire.toml
  tickwire token --sub ci --allow '*' --key private.pem --kid 2030 -c tickwire.toml")]
pub struct Args {
    /// The user name, which becomes the claim `sub`
    #[arg(long, value_name = "USER")]
    sub: String,
    /// Allow joining topics that match this pattern, such as 'ticker:*'; may be repeated. Without it, the token grants only what is public, and what its roles grant
    #[arg(long, value_name = "PATTERN", value_parser = Pattern::parse_strict)]
    allow: Vec<Pattern>,
    /// Allow sending to topics that match this pattern; may be repeated. By default the patterns of --allow
    #[arg(long, value_name = "PATTERN", value_parser = Pattern::parse_strict)]
    publish: Option<Vec<Pattern>>,
    /// Add a claim, such as role=trader; may be repeated. A value that is not JSON becomes a string
    #[arg(long, value_name = "NAME=VALUE", value_parser = claim)]
    claim: Vec<(String, Value)>,
    /// How long the token is valid
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = remote::parse_time)]
    ttl: Duration,
    /// Sign with the secret in this file instead of the configured one
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    secret_file: Option<PathBuf>,
    /// Sign with the private key in this file: PKCS #8 in PEM, with RSA, EC P-256 or Ed25519
    #[arg(long, value_name = "FILE", conflicts_with = "secret_file")]
    key: Option<PathBuf>,
    /// Require this algorithm: RS256, ES256 or EdDSA. By default, the type of the key determines it
    #[arg(long, value_name = "NAME", requires = "key", value_parser = algorithm)]
    alg: Option<TokenAlgorithm>,
    /// The name of the key on the server, which becomes the header `kid`
    #[arg(long, value_name = "NAME", requires = "key")]
    kid: Option<String>,
    /// The URL of the server whose development secret is used if there is no other key
    #[arg(long, env = "TICKWIRE_URL", default_value = remote::DEFAULT_URL, value_parser = Url::parse)]
    url: Url,
    #[command(flatten)]
    layers: ConfigArgs,
    /// Print one JSON object that also contains the expiry time
    #[arg(long)]
    json: bool,
}

/// Runs `tickwire token`.
pub fn run(args: &Args) -> Outcome {
    if args.secret_file.is_none() {
        args.layers.warn_about_unused_file();
    }

    let key = args.key.as_deref().map(|path| private_key(path, args.alg)).transpose()?;
    let (jwt, signer) = match &key {
        Some(key) => (args.layers.clone().load()?.auth.jwt, Signer::Key { key, kid: args.kid.as_deref() }),
        None => (secret(&args.layers, args.secret_file.as_deref(), &args.url)?, Signer::Secret),
    };
    let grant =
        Grant { user: args.sub.clone(), allow: args.allow.clone(), publish: args.publish.clone(), ttl: args.ttl };
    let now = unix_now();
    let token = mint_with_claims(signer, &jwt, &grant, &args.claim, now).map_err(Failure::usage)?;
    let is_symbol = |text: &String| !text.contains(':') && text.starts_with(|first: char| first.is_ascii_uppercase());
    if let Some(symbol) = args.allow.iter().map(ToString::to_string).find(is_symbol) {
        output::print_warning(format_args!(
            "--allow takes topics; to grant the symbol {symbol}, write ticker:{symbol}"
        ));
    }
    if args.allow.is_empty() && args.publish.is_none() && args.claim.is_empty() {
        output::print_info(
            "this token grants only public topics and the user's own; for prices, add --allow 'ticker:*'",
        );
    }

    if !args.json {
        return output::print(format_args!("{token}\n"));
    }
    output::print_json(&json!({"token": token, "sub": args.sub, "expires": now.saturating_add(args.ttl.as_secs())}))
}

fn claim(text: &str) -> Result<(String, Value), String> {
    match text.split_once('=') {
        None | Some(("", _)) => Err("expected a name and a value, such as role=trader".to_owned()),
        Some((name @ ("sub" | "allow" | "publish"), _)) => Err(format!("use --{name} for this claim")),
        Some(("exp", _)) => Err("use --ttl for this claim".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), serde_json::from_str(value).unwrap_or_else(|_| value.into()))),
    }
}

fn algorithm(text: &str) -> Result<TokenAlgorithm, String> {
    let known = TokenAlgorithm::from_name(text).filter(|algorithm| algorithm.is_asymmetric());
    known.ok_or_else(|| format!("{text:?} is not an algorithm for private keys; expected RS256, ES256 or EdDSA"))
}

fn private_key(path: &Path, algorithm: Option<TokenAlgorithm>) -> Result<SigningKey, Failure> {
    let wrong = |why: String| Failure::usage(format!("--key: {why}"));
    let text = read_pem(path).map_err(|error| wrong(format!("cannot read {}: {error}", path.display())))?;
    let key = SigningKey::from_pem(&text).map_err(|fault| wrong(format!("{} {fault}", path.display())))?;
    match algorithm {
        Some(expected) if expected != key.algorithm() => Err(wrong(format!(
            "the key in {} is for {}, but --alg is {expected}; leave --alg out",
            path.display(),
            key.algorithm()
        ))),
        _ => Ok(key),
    }
}

/// The secret that signs the token: of `--secret-file`, of the configuration, or of the development server.
pub fn secret(layers: &ConfigArgs, secret_file: Option<&Path>, url: &Url) -> Result<JwtConfig, Failure> {
    let mut jwt = layers.clone().load()?.auth.jwt;
    if let Some(path) = secret_file {
        let text = read_text(path, FILE_BYTES_MAX)
            .map_err(|error| Failure::usage(format!("--secret-file: cannot read {}: {error}", path.display())))?;
        jwt.hs256_secret = Some(Secret::new(text.trim_end_matches(['\n', '\r'])));
    }
    if jwt.hs256_secret.is_none() {
        let key = DevKey::find(url.as_str()).map_err(anyhow::Error::from)?.ok_or_else(|| {
            Failure::usage(format!(
                "no secret to sign with: auth.jwt.hs256_secret is not set, and there is no development server at {url}; \
                 start `tickwire serve`, or add -c FILE or --secret-file FILE"
            ))
        })?;
        key.sign_with(&mut jwt);
    }
    Ok(jwt)
}
