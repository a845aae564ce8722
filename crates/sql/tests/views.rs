//! The file of views: what is left of deleted rows, and damage.

use clinch_sql::ViewFile;
use clinch_types::find::Argument;
use clinch_types::view::{Definition, Edit, Plan, Select};

const MARKER: &str = "zebrasecret";

fn plan() -> Plan {
    let title = vec!["title".to_owned()];
    let definition = Definition {
        name: "lot".to_owned(),
        fields: title.clone(),
        indexes: vec![title.clone()],
        search: title,
        ..Definition::default()
    };
    definition.plan("lots").unwrap()
}

fn put(place: &str, title: &str) -> Edit {
    let rows = Ok(vec![vec![Argument::Text(title.to_owned())]]);
    Edit::Put {
        place: place.to_owned(),
        version: 1,
        actor: (place.to_owned(), place.to_owned(), rows),
    }
}

#[test]
fn no_file_has_a_replaced_or_cleared_text_after_the_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let (file, plan) = (
        ViewFile::open(Some(&dir.path().join("a.db")), 1 << 30).unwrap(),
        plan(),
    );
    let has_marker = || {
        let mut files = dir.path().read_dir().unwrap();
        files.any(|file| {
            String::from_utf8_lossy(&std::fs::read(file.unwrap().path()).unwrap()).contains(MARKER)
        })
    };
    file.define(&plan, "{}").unwrap();
    file.apply(&plan, &[put("a", MARKER), put("b", MARKER)], "1")
        .unwrap();
    assert!(file.truncate() && has_marker());
    let edits = [
        put("a", "plain"),
        Edit::Clear {
            first: "b".to_owned(),
            last: "c".to_owned(),
        },
    ];
    file.apply(&plan, &edits, "2").unwrap();
    assert!(file.truncate() && !has_marker());
    assert_eq!(file.define(&plan, "{}").unwrap(), (Some("2".to_owned()), 0));
}

#[test]
fn a_file_that_is_damaged_while_it_is_open_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.db");
    let file = ViewFile::open(Some(&path), 1 << 30).unwrap();
    file.define(&plan(), "{}").unwrap();
    assert!(file.truncate());
    std::fs::write(&path, [0xab; 8192]).unwrap();
    assert!(file.select(&Select::of_nothing("lots"), &[], || false).is_err() && file.is_damaged());
    assert!(ViewFile::open(Some(&path), 1 << 30).is_err());
}
