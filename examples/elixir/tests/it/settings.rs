//! The table `[app]`, and the mistakes in a program that keep its node from starting.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use tickwire::{App, Error, Live};
use tickwire_testing::{start, start_with};

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Settings {
    name: String,
    enabled: bool,
    share: f64,
    pause: Option<Duration>,
    side: Option<Side>,
    symbols: Vec<String>,
    limits: BTreeMap<String, u16>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Side {
    Buy,
}

fn app() -> App<Live<Settings>> {
    App::with_settings(async |_, settings| Ok(settings))
}

#[tokio::test]
async fn text_becomes_the_type_that_the_program_expects() {
    let settings = [
        "app.name=007",
        "app.enabled=yes",
        "app.share=1",
        "app.pause=1500ms",
        "app.side=buy",
        "app.symbols=[EURUSD, XAU]",
        "app.limits.fx=5",
    ];
    let cluster = start_with(1, &settings, app).await;
    let expected = Settings {
        name: "007".to_owned(),
        enabled: true,
        share: 1.0,
        pause: Some(Duration::from_millis(1_500)),
        side: Some(Side::Buy),
        symbols: vec!["EURUSD".to_owned(), "XAU".to_owned()],
        limits: [("fx".to_owned(), 5)].into(),
    };
    assert_eq!(*cluster.value(0).get(), expected);
    cluster.stop().await;
}

#[tokio::test]
#[should_panic(expected = "app.limits.fx: invalid value: integer `70000`, expected u16")]
async fn wrong_value_is_named_by_its_key() {
    start_with(1, &["app.limits.fx=70000"], app).await;
}

#[tokio::test]
#[should_panic(expected = r#"the program has the task "twice" twice"#)]
async fn two_functions_cannot_have_one_name() {
    start(1, || app().task("twice", async |_| Ok(())).task("twice", async |_| Ok(()))).await;
}

#[tokio::test]
#[should_panic(expected = r#"the program's channel "t*" overlaps "ticker:*""#)]
async fn channel_cannot_take_topics_that_other_protocols_read() {
    start(1, || app().channel("t*", async |_, _, _| Err(Error::refused("closed")))).await;
}
