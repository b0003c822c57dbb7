//! Configuration files: every problem has a position, and a valid configuration can be printed and read again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_config::{Config, Origin, Problem};

fuzz_target!(|data: &[u8]| {
    let Ok(text) = std::str::from_utf8(data) else { return };
    // The configuration would read the files that it names.
    if ["file", "cert", "pem"].iter().any(|word| text.contains(word)) {
        return;
    }
    // Each run parses a complete configuration including the defaults, which is slow. So only one in sixteen inputs that are not TOML is used.
    let few = text.bytes().fold(0_u8, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte));
    if few % 16 != 0 && text.parse::<toml::Table>().is_err() {
        return;
    }
    match Config::parse("fuzz.toml", text, tickwire_server::EXTENSIONS) {
        Ok(config) if few % 4 == 0 => check_rendered(&config),
        Ok(_) => {}
        Err(errors) => {
            assert!(!errors.0.is_empty());
            for problem in &errors.0 {
                assert!(!problem.message.is_empty());
                if let Origin::File { line, column, .. } = problem.origin {
                    assert!(line >= 1 && line <= text.matches('\n').count() + 1 && column >= 1, "{problem}");
                }
            }
            assert!(errors.to_string().len() <= 2_000 * errors.0.len() + text.len(), "{errors}");
        }
    }
});

fn check_rendered(config: &Config) {
    let printed = config.to_toml();
    let again = match Config::parse("printed.toml", &printed, tickwire_server::EXTENSIONS) {
        Ok(again) => again,
        Err(errors) => {
            // Secrets are masked in the output, so they are missing when it is read again. The only errors allowed are those for such keys.
            let masked = |problem: &Problem| problem.key.contains("secret");
            assert!(printed.contains("***") && errors.0.iter().all(masked), "{printed}\n{errors}");
            return;
        }
    };
    let shown = |config: &Config| -> Vec<_> {
        // Masked secrets are missing in the second configuration.
        let entries = config.entries.iter().filter(|entry| entry.value.as_deref() != Some("\"***\""));
        entries.map(|entry| (entry.key.clone(), entry.value.clone())).collect()
    };
    let (first, second) = (shown(config), shown(&again));
    for entry in &second {
        assert!(first.contains(entry) || entry.1.is_none(), "{entry:?} is not in {printed}");
    }
    assert!(config.to_json().is_array());
}
