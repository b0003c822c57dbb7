//! Large configurations, large wrong files, and files without an end.
//!
//! A reader whose effort grows with the square of these sizes would need hours.

use std::fmt::Write as _;

use super::*;

fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).fold(String::new(), |mut text, i| {
        let _ = writeln!(text, "{}", line(i));
        text
    })
}

#[test]
fn thirty_thousand_keys_are_read() {
    let key = |i| format!("[[auth.key]]\nname = 'publisher-{i}'\nsecret = '{i:064}'\nscopes = ['publish']\n");
    let config = load(&lines(30_000, key), &[], &[]).unwrap();
    assert_eq!(config.auth.keys.len(), 30_000);
    assert!(entry(&config, "auth.key[29999].name").origin.to_string().ends_with(":149997:8"));
}

#[test]
fn column_after_many_symbols_in_one_line_counts_characters() {
    let symbols = lines(120_000, |i| format!("'S{i:06}',")).replace('\n', "");
    let start = format!("market = {{ symbols = 'listed', listed = [{symbols}], 'é€' = 1, ring = ");
    let wrong_ring = format!("t.toml:2:{}: market.ring: ", start.chars().count() + 1);
    check_problems(&format!("# é\n{start}'x' }}"), &[], &[], &[&wrong_ring, "market.é€: unknown key"]);
}

#[test]
fn wrong_file_gets_a_short_list_of_errors() {
    let valid_start = lines(5_000, |i| format!("# comment number {i}"));
    let csv = lines(200_000, |i| format!("2024-01-02 09:30:{i},1.0830,1.0831"));
    for text in [
        csv.clone(),
        valid_start + &csv[..1 << 20],
        lines(50_000, |i| format!("KEY_{i} = 1")),
        lines(50_000, |_| "[[auth.key]]\nscopes = 1".to_owned()),
    ] {
        let problems = load(&text, &[], &[]).unwrap_err();
        assert_eq!(problems.len(), 101, "{}", problems[0]);
        assert!(problems[100].starts_with("only the first 100 errors are listed"), "{}", problems[100]);
    }
    for (keys, is_shortened) in [(100, false), (101, true)] {
        let errors = Config::parse("t.toml", &lines(keys, |i| format!("KEY_{i} = 1")), EXTENSIONS).unwrap_err();
        assert_eq!(errors.is_shortened(), is_shortened);
    }
}

#[test]
fn error_repeats_only_the_start_of_a_long_line_or_key() {
    let long = "x".repeat(1 << 20);
    let deep = "a.".repeat(50_000) + "a=1";
    let unclosed = format!("a = [{}", ",".repeat(4 << 20));
    for (text, sets) in [(&*long, &[][..]), (&format!("{long} = 1"), &[]), (&unclosed, &[]), ("", &[&*deep])] {
        let problems = load(text, &[], sets).unwrap_err();
        assert!(problems.concat().len() < 1_000, "{} bytes", problems.concat().len());
    }
    check_problems(r#""\u001b[2J" = 1"#, &[], &[], &[r"\u{1b}[2J: unknown key"]);
}

#[test]
fn file_without_an_end_is_refused() {
    let endless = Sources { file: Some("/dev/zero".into()), ..Sources::default() };
    let error = Config::load(endless, EXTENSIONS).unwrap_err().to_string();
    assert_eq!(error, "/dev/zero has more than 8388608 bytes; name a configuration file");
    for key in ["auth.jwt.hs256_secret_file", "auth.jwt.pem_file", "auth.jwt.jwks_file", "bars.calendar"] {
        let file = "auth.jwt = {issuer = 'id', audience = 'prices'}";
        check_problems(file, &[], &[&format!("{key}=/dev/zero")], &[&format!("{key}: /dev/zero has more than")]);
    }
    check_problems("", &[("TICKWIRE_NODE__ZONE_FILE", "/dev/zero")], &[], &["/dev/zero has more than"]);
    check_problems("", &[], &["listen.tls={cert='/dev/zero', key='/dev/zero'}"], &["has more than"]);
}

#[test]
fn deepest_tables_of_the_parser_do_not_overflow_the_stack() {
    let key = ["a"; 78].join(".");
    let deep = format!("x={}1{}", format!("{{{key}=").repeat(78), "}".repeat(78));
    check_problems(&deep, &[], &[], &["x: unknown key"]);
    check_problems("", &[], &[&deep], &["x: unknown key"]);
}
