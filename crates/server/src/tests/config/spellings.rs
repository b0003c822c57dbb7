//! Values as people, shells, editors and env files write them.

use std::net::SocketAddr;

use super::*;

const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// The value of one key, set by this environment variable.
#[track_caller]
fn from_env(name: &str, text: &str, key: &str) -> String {
    let config = load("", &[(name, text)], &[]).unwrap_or_else(|problems| panic!("{text:?}: {problems:?}"));
    entry(&config, key).value.clone().unwrap_or_default()
}

#[test]
fn newline_and_quotes_around_a_value_are_removed() {
    for (name, key, plain, expected) in [
        ("TICKWIRE_LISTEN__HTTP", "listen.http", "0.0.0.0:4000", "\"0.0.0.0:4000\""),
        ("TICKWIRE_RUNTIME__PIN", "runtime.pin", "false", "false"),
        ("TICKWIRE_LIMITS__CONNECTIONS", "limits.connections", "500", "500"),
        ("TICKWIRE_DRAIN__SPREAD", "drain.spread", "3s", "\"3s\""),
        ("TICKWIRE_LIMITS__BODY_BYTES", "limits.body_bytes", "1MiB", "\"1MiB\""),
        ("TICKWIRE_LOG__FORMAT", "log.format", "json", "\"json\""),
        ("TICKWIRE_NODE__ZONE", "node.zone", "a b", "\"a b\""),
        (
            "TICKWIRE_LIMITS__TRUSTED_PROXIES",
            "limits.trusted_proxies",
            "10.0.0.0/8,fd00::/8",
            "[\"10.0.0.0/8\", \"fd00::/8\"]",
        ),
    ] {
        for text in [
            plain.to_owned(),
            format!("{plain}\n"),
            format!("{plain}\r\n"),
            format!("\"{plain}\""),
            format!("'{plain}'\n"),
            format!("\u{feff}{plain}"),
        ] {
            assert_eq!(from_env(name, &text, key), expected, "{text:?}");
            let set = format!("{key}={text}");
            assert_eq!(entry(&load("", &[], &[&set]).unwrap(), key).value.as_deref(), Some(expected), "{set:?}");
        }
    }
    // These quotes belong to the text.
    assert_eq!(from_env("TICKWIRE_NODE__ZONE", "\"a\" or \"b\"", "node.zone"), "'\"a\" or \"b\"'");
}

#[test]
fn booleans_numbers_and_names_are_read_in_all_usual_spellings() {
    for (text, expected) in
        [("TRUE", "true"), ("Yes", "true"), ("on", "true"), ("1", "true"), ("OFF", "false"), ("0", "false")]
    {
        assert_eq!(from_env("TICKWIRE_RUNTIME__PIN", text, "runtime.pin"), expected, "{text}");
        let config = load(&format!("[runtime]\npin = \"{text}\""), &[], &[]).unwrap();
        assert_eq!(entry(&config, "runtime.pin").value.as_deref(), Some(expected), "{text}");
    }
    for text in ["1000000", "1_000_000", "1e6", "1e+06", "1000000.0"] {
        assert_eq!(from_env("TICKWIRE_LIMITS__CONNECTIONS", text, "limits.connections"), "1000000", "{text}");
    }
    assert_eq!(from_env("TICKWIRE_LOG__FORMAT", "JSON", "log.format"), "\"json\"");
    assert_eq!(from_env("TICKWIRE_RUNTIME__WORKERS", "Auto", "runtime.workers"), "\"auto\"");
    assert_eq!(from_env("TICKWIRE_DRAIN__DELAY", "0", "drain.delay"), "\"0s\"");
}

#[test]
fn uncertain_values_are_refused_with_their_source_and_a_fix() {
    check_problems(
        "drain.spread = 500\nlimits.body_bytes = '1M'",
        &[
            ("TICKWIRE_DRAIN__DELAY", "500"),
            ("TICKWIRE_LIMITS__CONNECTIONS", "1,000"),
            ("TICKWIRE_LIMITS__CONNECTIONS_PER_USER", "500 # per user"),
        ],
        &[],
        &[
            "t.toml:1:16: drain.spread: 500 has no unit; write a duration such as \"250ms\"",
            "t.toml:2:21: limits.body_bytes: \"1M\" has a unit that some programs take for 1000 and others for 1024",
            "drain.delay: \"500\" has no unit; write a duration such as \"250ms\", \"10s\", \"1m\" or \"1h\" (from the environment: TICKWIRE_DRAIN__DELAY)",
            "limits.connections: \"1,000\" is not a non-negative whole number",
            "write the comment on its own line (from the environment: TICKWIRE_LIMITS__CONNECTIONS_PER_USER)",
        ],
    );
}

#[test]
fn lists_are_read_in_all_usual_spellings() {
    for text in [
        "A,B",
        "A, B",
        "A B",
        "A,B,",
        "A\nB\n",
        "\"A\",\"B\"",
        "\"A,B\"",
        "[\"A\", \"B\"]",
        "['A', 'B',]",
        "[\"A\",\"B\",]",
        "[A, B]",
    ] {
        let sets = ["market.symbols=listed", &format!("market.listed={text}")];
        let config = load("", &[], &sets).unwrap_or_else(|problems| panic!("{text:?}: {problems:?}"));
        assert_eq!(entry(&config, "market.listed").value.as_deref(), Some("[\"A\", \"B\"]"), "{text:?}");
    }
    for text in ["[{kind=simulated}]", "[{kind: simulated, rate: 200,}]", "[{\"kind\": \"simulated\", \"name\": null}]"]
    {
        let config =
            load("", &[("TICKWIRE_FEED", text)], &[]).unwrap_or_else(|problems| panic!("{text}: {problems:?}"));
        assert_eq!(config.feeds[0].name, "simulated", "{text}");
    }
    let config = load("auth.anonymous.read = false", &[("TICKWIRE_AUTH__ANONYMOUS", "{write: true}")], &[]).unwrap();
    assert_eq!(config.auth.anonymous, AnonymousPermissions { read: false, write: true });
    // The example in the message is valid.
    let problems = load("", &[], &["feed=simulated"]).unwrap_err();
    let example = problems[0].split('\'').nth(1).unwrap();
    assert_eq!(load("", &[], &[example]).unwrap().feeds.len(), 1, "{example}");
}

#[test]
fn file_from_windows_is_read() {
    let text = "[listen]\r\n\thttp\t=\t\"127.0.0.1:1\"\r\n";
    let units = |bom: u16, bytes: fn(u16) -> [u8; 2]| {
        std::iter::once(bom).chain(text.encode_utf16()).flat_map(bytes).collect::<Vec<u8>>()
    };
    for bytes in [
        text.as_bytes().to_vec(),
        text.replace("\r\n", "\r").into_bytes(),
        format!("\u{feff}{text}").into_bytes(),
        units(0xfeff, u16::to_le_bytes),
        units(0xfeff, u16::to_be_bytes),
    ] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&bytes).unwrap();
        let config =
            Config::load(Sources { file: Some(file.path().to_owned()), ..Sources::default() }, EXTENSIONS).unwrap();
        assert_eq!(config.listen.http.port(), 1);
    }
}

#[test]
fn characters_of_word_processors_are_named() {
    for text in ["node.zone = \u{201c}a\u{201d}", "node.zone\u{a0}= 'a'"] {
        check_problems(text, &[], &[], &["type plain quotes and spaces"]);
    }
}

#[test]
fn variables_in_small_letters_are_read_but_yield_to_capital_ones() {
    let lower = ("tickwire_listen__http", "127.0.0.1:1");
    assert_eq!(load("", &[lower], &[]).unwrap().listen.http.port(), 1);
    assert_eq!(load("", &[("\u{feff}TICKWIRE_LISTEN__HTTP", "127.0.0.1:1")], &[]).unwrap().listen.http.port(), 1);
    let config = load("", &[lower, ("TICKWIRE_LISTEN__HTTP", "127.0.0.1:2")], &[]).unwrap();
    assert_eq!(config.listen.http.port(), 2);
    assert!(config.warnings[0].contains("also set by TICKWIRE_LISTEN__HTTP"), "{:?}", config.warnings);
}

#[test]
fn keys_whose_name_ends_in_file_can_be_set_by_variables() {
    let keys = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../core/auth/tests/keys");
    let (pem, jwks) = (keys.join("rsa.pub.pem"), keys.join("jwks.json"));
    let env = [
        ("TICKWIRE_AUTH__JWT__PEM_FILE", pem.to_str().unwrap()),
        ("TICKWIRE_AUTH__JWT__JWKS_FILE", jwks.to_str().unwrap()),
    ];
    let config = load("", &env, &ISSUER_AND_AUDIENCE).unwrap();
    assert_eq!((&config.auth.jwt.pem[0].file, config.auth.jwt.jwks_file.as_ref()), (&pem, Some(&jwks)));
}

/// For all other keys, a variable that ends in `_FILE` names a file with the value.
#[test]
fn all_keys_whose_name_ends_in_file_are_known_to_the_environment() {
    let (known, _) = keys_and_problems("[[auth.key]]\n[[auth.jwt.pem]]\n[[feed]]\nkind = 'replay'", EXTENSIONS);
    // A secret can be set directly too, and so can an address with a password.
    let is_secret = |key: &str| key.contains("secret") || key.starts_with("store.");
    let file_keys: Vec<_> = known.iter().filter(|key| key.ends_with("_file") && !is_secret(key)).collect();
    assert!(file_keys.len() >= 2, "{file_keys:?}");

    let file = written("neither a key nor a setting");
    for key in file_keys {
        let variable = format!("TICKWIRE_{}", key.replace('.', "__").to_uppercase());
        let problems = load("", &[(&variable, file.path().to_str().unwrap())], &ISSUER_AND_AUDIENCE).unwrap_err();
        assert!(problems.iter().all(|problem| problem.contains(&format!("{key}: "))), "{problems:?}");
    }
}

#[test]
fn secret_with_newline_is_accepted_with_and_without_it() {
    let with_newline = format!("{SECRET}\n");
    let json = format!("[{{\"name\": \"a\", \"scopes\": [\"admin\"], \"secret\": \"{SECRET}\\n\"}}]");
    let env = [
        ("TICKWIRE_CLUSTER__SECRET", with_newline.as_str()),
        ("TICKWIRE_AUTH__JWT__HS256_SECRET", &with_newline),
        ("TICKWIRE_AUTH__KEY", &json),
    ];
    let config = load("", &env, &[]).unwrap();
    let secrets = [&config.cluster.secret, &config.auth.jwt.hs256_secret, &Some(config.auth.keys[0].secret.clone())];
    for secret in secrets {
        let accepted: Vec<_> = secret.as_ref().unwrap().accepted().collect();
        assert_eq!(accepted, [SECRET.as_bytes(), with_newline.as_bytes()]);
    }
    assert_eq!(config.warnings, [""; 0]);

    // The newline at the end of a file is never a part of the secret.
    let file = written(&with_newline);
    let config = load("", &[("TICKWIRE_CLUSTER__SECRET_FILE", file.path().to_str().unwrap())], &[]).unwrap();
    assert_eq!((config.cluster.secret, config.warnings.len()), (Some(Secret::new(SECRET)), 0));
}

#[test]
fn secret_that_is_long_enough_only_with_its_newline_stays_valid() {
    let short = format!("{}\n", &SECRET[1..]);
    let config = load("", &[("TICKWIRE_CLUSTER__SECRET", &short)], &[]).unwrap();
    assert_eq!(config.cluster.secret, Some(Secret::new(short)));
    assert!(config.warnings[0].contains("only 31 bytes without them"), "{:?}", config.warnings);
}

#[test]
fn unreachable_advertised_address_is_a_defect_or_a_warning() {
    let secret = format!("cluster.secret={SECRET}");
    let load = |sets: &[&str]| load("", &[], &[&["cluster.discovery=static", &secret], sets].concat()).unwrap();
    let other = "cluster.seeds=10.255.255.5:4100";
    let config = load(&[other]);
    let [defect] = &config.defects[..] else { panic!("{:?}", config.defects) };
    assert!(
        defect.to_string().contains("listen.mesh \"127.0.0.1:4100\" is an address of this machine only"),
        "{defect}"
    );
    assert!(load(&["cluster.seeds=127.0.0.1:4100,localhost:4101"]).defects.is_empty());

    // A proxy could accept connections to this address and forward them.
    let config = load(&[other, "listen.mesh=0.0.0.0:4100", "cluster.advertise=[fd00:255::1]:4100"]);
    assert!(config.defects.is_empty());
    let expected = "cluster.advertise: \"[fd00:255::1]:4100\" is an IPv6 address, but listen.mesh \"0.0.0.0:4100\" accepts only IPv4";
    assert!(config.warnings.iter().any(|warning| warning.starts_with(expected)), "{:?}", config.warnings);
    let both = load(&[other, "listen.mesh=[::]:4100", "cluster.advertise=10.255.255.6"]);
    assert!(!both.warnings.iter().any(|warning| warning.contains("accepts only")), "{:?}", both.warnings);
    let address: SocketAddr = "10.255.255.6:4100".parse().unwrap();
    assert_eq!(both.cluster.advertise, Some(address));
}

#[test]
fn kind_can_have_capital_letters() {
    let text =
        "feed = [{kind = 'Simulated'}]\nchannel = [{pattern = 'a', kind = 'ROOM'}]\ntopics.built_in = ['market']";
    let config = load(text, &[], &[]).unwrap();
    assert_eq!(config.feeds[0].name, "simulated");
    assert!(matches!(config.channels[0].kind, ChannelKind::Room { .. }));
}

#[test]
fn wrong_kind_does_not_make_valid_keys_unknown() {
    check_problems(
        "feed = [{kind = 'simulated.', rate = 5}]",
        &[],
        &[],
        &["feed[0].kind: \"simulated.\" is not one of"],
    );
    let channel = "channel = [{pattern = 'a', kidn = 'room', history = 5}]";
    check_problems(channel, &[], &[], &["channel[0].kind: is missing", "did you mean channel[0].kind?"]);
}

#[test]
fn code_fence_is_named() {
    check_problems("```toml\n[log]\nlevel = 'info'\n```\n", &[], &[], &["code fence", "code fence"]);
}
