//! Property tests of the configuration parser: every text is either accepted or refused with an error.

use std::collections::BTreeMap;
use std::path::Path;

use proptest::prelude::*;

use super::assemble;

/// A valid configuration with every setting.
fn sound() -> String {
    let text = "node = 1\ndata-dir = \"data\"\ncert-dir = \"certs\"\nlisten = \"127.0.0.1:7420\"\n\
                [cluster]\nbootstrap = true\n[[tokens]]\nkind = \"secret\"\nnamespace = \"shop\"\nsha256 = \"00\"\n";
    let text = text.replace("\"00\"", &format!("\"{}\"", "0a".repeat(32)));
    let config =
        assemble(&text, Path::new("/etc/clinch"), &BTreeMap::new()).expect("the configuration is valid");
    toml::to_string(&config.node).expect("settings can be written")
}

/// An accepted configuration can be serialised, and parses to the same value again.
fn try_text(text: &str, environment: &BTreeMap<String, String>) {
    let Ok(config) = assemble(text, Path::new("/etc/clinch"), environment) else {
        return;
    };
    let written = toml::to_string(&config.node).expect("an accepted configuration can be serialised");
    let again = assemble(&written, Path::new("/"), &BTreeMap::new())
        .expect("a serialised configuration can be parsed");
    assert_eq!(again.node, config.node);
    // Valid or not: it must not panic.
    let _is_sound = config.node.validate();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn a_line_that_was_changed_is_read_or_refused(
        line in any::<proptest::sample::Index>(),
        new in "[a-z-]{0,12} ?=? ?(\"[^\"\\n]{0,12}\"|-?[0-9]{1,20}|true|\\[\\]|\\{\\})?",
        value in "\\PC{0,20}",
    ) {
        let sound = sound();
        let mut lines: Vec<&str> = sound.lines().collect();
        let at = line.index(lines.len());
        lines[at] = &new;
        try_text(&lines.join("\n"), &BTreeMap::new());
        let variable = ("CLINCH_RAFT_HEARTBEAT_MS".to_owned(), value);
        try_text(&sound, &BTreeMap::from([variable]));
    }
}
