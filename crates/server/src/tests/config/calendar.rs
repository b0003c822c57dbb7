//! `bars.calendar`.

use super::*;

const CALENDAR: &str = "{\"entries\": {\r\n\"Forex-oanda-[*]\": {\"exchangeTimeZone\": \"America/New_York\", \"weekdays\": \"17:03-16:58\"},\r\n\"*\": \
                        {\"exchangeTimeZone\": \"Europe/Berlin\", \"weekdays\": \"9:00-17:30\"}}}\r\n";

fn load_calendar(bytes: &[u8], markets: &str) -> Result<Config, Vec<String>> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    let path = file.path().display().to_string();
    let text = format!("[bars]\ncalendar = '{path}'\nmarkets = {markets}");
    load(&text, &[], &[]).map_err(|problems| problems.iter().map(|problem| problem.replace(&path, "c.json")).collect())
}

#[test]
fn calendar_is_read_from_files_of_all_common_forms() {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(CALENDAR.as_bytes()).unwrap();
    let utf16: Vec<u8> = "\u{feff}".encode_utf16().chain(CALENDAR.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let marked = format!("\u{feff}{CALENDAR}").into_bytes();
    for bytes in [CALENDAR.as_bytes().to_vec(), marked, utf16, gzip.finish().unwrap()] {
        let config = load_calendar(&bytes, "{ 'EUR*' = 'Forex-oanda' }").unwrap();
        let zone = |symbol: &str| config.bars.hours(&Symbol::new(symbol).unwrap()).unwrap().time_zone().to_owned();
        assert_eq!((zone("EURUSD"), zone("DAX")), ("America/New_York".to_owned(), "Europe/Berlin".to_owned()));
        assert!(config.warnings.is_empty(), "{:?}", config.warnings);
        assert!(load(&config.to_toml(), &[], &[]).is_err(), "the printed configuration names the file, which is gone");
    }
}

#[test]
fn wrong_calendar_names_its_file_and_line() {
    let wrong = CALENDAR.replace("9:00", "9.00");
    let problems = load_calendar(wrong.as_bytes(), "{}").unwrap_err();
    let expected = "t.toml:2:12: bars.calendar: c.json:3:";
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert!(problem.starts_with(expected) && problem.contains("\"9.00-17:30\" is not a session"), "{problem}");
    let problems = load_calendar(CALENDAR.as_bytes(), "{ EURUSD = 'Forex-onda' }").unwrap_err();
    assert_eq!(
        problems,
        ["t.toml:3:1: bars.markets: the calendar has no entry \"Forex-onda\"; did you mean Forex-oanda?"]
    );
    check_problems(
        "[bars]\ncalendar = '/none.json'",
        &[],
        &[],
        &["bars.calendar: cannot read /none.json: no such file"],
    );
    check_problems("[bars]\nmarkets = { A = 'B' }", &[], &[], &["bars.markets: is only used with bars.calendar"]);
}

#[test]
fn calendar_without_an_effect_causes_a_warning() {
    let config = load_calendar(CALENDAR.as_bytes(), "{}").unwrap();
    assert!(config.warnings.iter().any(|warning| warning.contains("name the markets of your symbols in bars.markets")));
    let typo = CALENDAR.replace("\"weekdays\": \"9:00", "\"holydays\": [], \"weekdays\": \"9:00");
    let config = load_calendar(typo.as_bytes(), "{ EURUSD = 'Forex-oanda' }").unwrap();
    assert!(config.warnings.iter().any(|warning| warning.contains("\"holydays\"")), "{:?}", config.warnings);
}

#[test]
fn text_around_the_json_is_named() {
    for (text, hint) in [
        (format!("```json\n{CALENDAR}```\n"), "code fence"),
        (format!("{CALENDAR}```\n"), "code fence"),
        (format!("\n// Our markets\n{CALENDAR}"), "remove the comment"),
        (CALENDAR.replacen("\r\n", " // Our markets\n", 1), "remove the comment"),
        (String::new(), "the file is empty"),
    ] {
        let problems = load_calendar(text.as_bytes(), "{}").unwrap_err();
        assert!(problems[0].contains(hint), "{problems:?}");
    }
}

#[test]
fn dates_that_could_begin_with_the_day_cause_a_warning() {
    let warnings = |holidays: &str| {
        let text = CALENDAR.replace("\"weekdays\": \"9:00", &format!("\"holidays\": {holidays}, \"weekdays\": \"9:00"));
        load_calendar(text.as_bytes(), "{ EURUSD = 'Forex-oanda' }").unwrap().warnings.concat()
    };
    assert!(warnings(r#"["01/01/2026", "01/05/2026"]"#).contains("01/05/2026, which are read as month/day/year"));
    for certain in [r#"["01/05/2026", "12/25/2026"]"#, r#"["2026/01/05", "01.05.2026", "01/01/2026"]"#] {
        assert_eq!(warnings(certain), "", "{certain}");
    }
}

#[test]
fn time_zone_that_charts_lack_causes_a_warning() {
    let warnings = |zone| {
        let calendar = CALENDAR.replace("America/New_York", zone);
        load_calendar(calendar.as_bytes(), "{ EURUSD = 'Forex-oanda' }").unwrap().warnings.join("\n")
    };
    assert!(warnings("America/St_Johns").contains("no time zone like America/St_Johns"));
    assert!(!warnings("Europe/Vienna").contains("no time zone like"));
}
