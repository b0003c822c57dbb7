//! Selects a subprotocol from the header `Sec-WebSocket-Protocol`, and reads the token that Phoenix 1.8 clients send in it. Browsers let pages
//! set no other header of an upgrade request.

use std::fmt;

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

/// The prefix of a token, as in `phoenix.js`.
const BEARER: &str = "base64url.bearer.phx.";
/// The subprotocol that clients with a token also offer. Browsers close a connection if the server selects none of the offered subprotocols.
const PHOENIX: &str = "phoenix";

/// The subprotocols of an endpoint. By default, both fields are off, and the server ignores the client's offers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Protocols {
    /// Whether clients may send a token as a subprotocol. The endpoint then also supports `phoenix`, as its first choice.
    pub auth_token: bool,
    /// The application's own subprotocols, in order of preference.
    pub own: Vec<String>,
}

/// The result for one request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Chosen {
    /// The subprotocol for the response.
    pub protocol: Option<String>,
    /// The token that the client sent.
    pub auth_token: Option<AuthToken>,
}

/// A token from a client, which has not been verified. It is never logged: only [`expose`](Self::expose) shows it, `Debug` does not.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthToken(String);

/// Why a request is refused because of its subprotocols.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The endpoint supports none of the offered subprotocols.
    #[error(
        "none of the offered subprotocols ({seen}) is supported: expected {expected}, or no Sec-WebSocket-Protocol header"
    )]
    NotAllowed {
        /// The offered subprotocols, without tokens.
        seen: String,
        /// The supported subprotocols.
        expected: String,
    },
    /// The text after the bearer prefix is not base64 of valid UTF-8.
    #[error(
        "the subprotocol {BEARER}… has no valid token: expected UTF-8 text, encoded as base64 with the standard alphabet (+ and /)"
    )]
    Token,
}

impl ProtocolError {
    /// The HTTP status of the response.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::NotAllowed { .. } => 403,
            Self::Token => 400,
        }
    }

    /// The stable code, for metrics and `docs/codes.md`.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotAllowed { .. } => "subprotocol_not_allowed",
            Self::Token => "bad_auth_token",
        }
    }
}

impl Protocols {
    /// Selects a subprotocol from the values of `Sec-WebSocket-Protocol`. Several headers form one list (RFC 6455 §11.3.4). Names are compared
    /// byte for byte.
    ///
    /// A single bearer entry is the token, and does not count as an offer. If there are several, none of them is the token, and all count
    /// as offers. The remaining offers, if there are any, must contain a supported subprotocol. If tokens are enabled, `phoenix` is preferred
    /// over the application's own subprotocols.
    ///
    /// # Errors
    /// If the endpoint supports none of the offers, or the token is malformed.
    pub fn choose<'a>(&self, values: impl Iterator<Item = &'a [u8]>) -> Result<Chosen, ProtocolError> {
        let supported: Vec<&str> =
            self.auth_token.then_some(PHOENIX).into_iter().chain(self.own.iter().map(String::as_str)).collect();
        if supported.is_empty() {
            return Ok(Chosen::default());
        }
        let mut offered: Vec<&[u8]> =
            values.flat_map(|value| value.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii).collect();
        offered.retain(|name| !name.is_empty());
        let auth_token = if self.auth_token { take_token(&mut offered)? } else { None };
        if offered.is_empty() {
            return Ok(Chosen { protocol: None, auth_token });
        }
        match supported.iter().find(|name| offered.contains(&name.as_bytes())) {
            Some(name) => Ok(Chosen { protocol: Some((*name).to_owned()), auth_token }),
            None => Err(ProtocolError::NotAllowed { seen: describe(&offered), expected: supported.join(" or ") }),
        }
    }
}

/// Removes the token from the offers, if there is exactly one bearer entry.
fn take_token(offered: &mut Vec<&[u8]>) -> Result<Option<AuthToken>, ProtocolError> {
    let is_bearer = |name: &&[u8]| name.starts_with(BEARER.as_bytes());
    if offered.iter().filter(|name| is_bearer(name)).count() != 1 {
        return Ok(None);
    }
    let Some(index) = offered.iter().position(is_bearer) else { return Ok(None) };
    AuthToken::decode(&offered.remove(index)[BEARER.len()..]).map(Some)
}

/// Describes offers in an error message. The length is limited, and tokens are omitted.
fn describe(offered: &[&[u8]]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown = offered.iter().take(SHOWN_MAX).map(|name| match name.starts_with(BEARER.as_bytes()) {
        true => format!("{BEARER}…"),
        false => format!("{:?}", String::from_utf8_lossy(&name[..name.len().min(64)])),
    });
    let mut names = shown.collect::<Vec<_>>().join(", ");
    if offered.len() > SHOWN_MAX {
        names.push_str(", …");
    }
    names
}

impl AuthToken {
    /// Wraps a token that was sent without encoding, for example in a header of a long-polling request.
    #[must_use]
    pub fn new(text: String) -> Self {
        Self(text)
    }

    /// Decodes the text after the prefix in the same way as Phoenix: with the standard alphabet in spite of the prefix `base64url`, with or
    /// without padding, and with any values for the unused bits of the last character.
    fn decode(encoded: &[u8]) -> Result<Self, ProtocolError> {
        let config = GeneralPurposeConfig::new()
            .with_decode_padding_mode(DecodePaddingMode::Indifferent)
            .with_decode_allow_trailing_bits(true);
        let bytes =
            GeneralPurpose::new(&alphabet::STANDARD, config).decode(encoded).map_err(|_| ProtocolError::Token)?;
        String::from_utf8(bytes).map(Self).map_err(|_| ProtocolError::Token)
    }

    /// The token itself.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for AuthToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthToken")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protocols(auth_token: bool, own: &[&str]) -> Protocols {
        Protocols { auth_token, own: own.iter().map(|name| (*name).to_owned()).collect() }
    }

    /// The selected subprotocol and the token, or the status of the refusal.
    fn choose(protocols: &Protocols, lines: &[&str]) -> Result<(Option<String>, Option<String>), u16> {
        let chosen = protocols.choose(lines.iter().map(|line| line.as_bytes())).map_err(|error| error.status())?;
        Ok((chosen.protocol, chosen.auth_token.map(|token| token.expose().to_owned())))
    }

    #[test]
    fn token_is_read_from_a_single_bearer_entry() {
        let phoenix = || Some("phoenix".to_owned());
        let token = |text: &str| Some(text.to_owned());
        let on = protocols(true, &[]);
        for (lines, expected) in [
            (&[][..], Ok((None, None))),
            (&[""], Ok((None, None))),
            (&[" , ,"], Ok((None, None))),
            (&["phoenix"], Ok((phoenix(), None))),
            (&["phoenix, base64url.bearer.phx.MTIzNA"], Ok((phoenix(), token("1234")))),
            (&["base64url.bearer.phx.MTIzNA,phoenix"], Ok((phoenix(), token("1234")))),
            (&["phoenix", "base64url.bearer.phx.MTIzNA"], Ok((phoenix(), token("1234")))),
            (&["base64url.bearer.phx.MTIzNA"], Ok((None, token("1234")))),
            (&["foo, phoenix, base64url.bearer.phx.MTIzNA"], Ok((phoenix(), token("1234")))),
            (&["base64url.bearer.phx."], Ok((None, token("")))),
            // The alphabet contains + and /, and padding is optional.
            (&["phoenix, base64url.bearer.phx.w7/Dvg"], Ok((phoenix(), token("ÿþ")))),
            (&["phoenix, base64url.bearer.phx.fn5+fn4="], Ok((phoenix(), token("~~~~~")))),
            (&["phoenix, base64url.bearer.phx.MTIzNB"], Ok((phoenix(), token("1234")))),
            (&["phoenix, base64url.bearer.phx.MTIz, base64url.bearer.phx.NDU2"], Ok((phoenix(), None))),
            (&["base64url.bearer.phx.MTIz, base64url.bearer.phx.NDU2"], Err(403)),
            (&["foo"], Err(403)),
            (&["foo, base64url.bearer.phx.MTIzNA"], Err(403)),
            (&["Phoenix"], Err(403)),
            (&["phoenix2"], Err(403)),
            (&["Base64url.bearer.phx.MTIzNA"], Err(403)),
            (&["phoenix, base64url.bearer.phx.fn5-fn4"], Err(400)),
            (&["phoenix, base64url.bearer.phx.M"], Err(400)),
            (&["phoenix, base64url.bearer.phx./w"], Err(400)),
            (&["phoenix, base64url.bearer.phx.MT IzNA"], Err(400)),
        ] {
            assert_eq!(choose(&on, lines), expected, "{lines:?}");
        }
    }

    #[test]
    fn server_preference_selects_the_subprotocol() {
        let own = protocols(false, &["alpha", "beta"]);
        let both = protocols(true, &["alpha", "beta"]);
        let answer = |name: &str| Ok((Some(name.to_owned()), None));
        for (offered, of_own, of_both) in [
            ("beta", answer("beta"), answer("beta")),
            ("beta, alpha", answer("alpha"), answer("alpha")),
            ("x, beta", answer("beta"), answer("beta")),
            ("beta, phoenix", answer("beta"), answer("phoenix")),
            ("x", Err(403), Err(403)),
            ("ALPHA", Err(403), Err(403)),
            ("phoenix", Err(403), answer("phoenix")),
            ("base64url.bearer.phx.!", Err(403), Err(400)),
        ] {
            assert_eq!(choose(&own, &[offered]), of_own, "{offered}");
            assert_eq!(choose(&both, &[offered]), of_both, "{offered}, with tokens");
        }
        let with_token = choose(&both, &["beta, base64url.bearer.phx.MTIzNA"]);
        assert_eq!(with_token, Ok((Some("beta".to_owned()), Some("1234".to_owned()))));
    }

    #[test]
    fn offers_are_ignored_without_tokens_and_subprotocols() {
        for offered in ["alpha", "phoenix, base64url.bearer.phx.!!", "\u{e9}"] {
            assert_eq!(choose(&Protocols::default(), &[offered]), Ok((None, None)), "{offered}");
        }
    }

    #[test]
    fn refusal_names_offered_and_expected_subprotocols_without_tokens() {
        let offered = ["foo, base64url.bearer.phx.c2VjcmV0, base64url.bearer.phx.c2VjcmV0"];
        let error = protocols(true, &["alpha"]).choose(offered.iter().map(|line| line.as_bytes())).unwrap_err();
        assert_eq!(
            error.to_string(),
            "none of the offered subprotocols (\"foo\", base64url.bearer.phx.…, base64url.bearer.phx.…) is supported: expected phoenix or alpha, \
             or no Sec-WebSocket-Protocol header"
        );
        let many = vec!["x"; 1_000].join(",");
        let long = "y".repeat(100_000);
        for offered in [many, long] {
            let error = protocols(true, &[]).choose([offered.as_bytes()].into_iter()).unwrap_err();
            assert!(error.to_string().len() < 300);
        }
        let chosen = protocols(true, &[]).choose([&b"base64url.bearer.phx.c2VjcmV0"[..]].into_iter()).unwrap();
        assert!(!format!("{chosen:?}").contains("secret"));
    }
}
