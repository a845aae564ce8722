//! The columns of definitions, and the views that a statement reads.

use super::{Definition, Select};

fn texts(list: &str) -> Vec<String> {
    list.split_whitespace().map(str::to_owned).collect()
}

fn definition(fields: &str, sql: Option<&str>) -> Definition {
    Definition {
        name: "auction".to_owned(),
        fields: texts(fields),
        sql: sql.map(str::to_owned),
        ..Definition::default()
    }
}

#[test]
fn a_view_has_a_column_for_each_field_and_each_column_of_its_sql() {
    let sql = "WITH n AS (SELECT 1, 2) SELECT DISTINCT t.cents, \"dueAt\", max(a, b) AS top FROM t, n";
    let plan = definition("price title=offer.title offer.city .", Some(sql))
        .plan("all")
        .unwrap();
    assert_eq!(
        plan.columns,
        texts("price title offer_city state cents dueAt top")
    );
    assert_eq!(plan.query.fields, texts("price offer.title offer.city ."));
}

#[test]
fn a_wrong_definition_is_refused_with_its_remedy() {
    let indexed = |column: &str| Definition {
        indexes: vec![vec![column.to_owned()]],
        ..definition("price", None)
    };
    for (wrong, said) in [
        (definition("id", None), "NAME=PATH"),
        (definition("price Price", None), "NAME=PATH"),
        (definition("items.*.sku", None), "NAME=PATH"),
        (definition("", Some("SELECT * FROM t")), "needs a name"),
        (definition("", Some("SELECT sum(a) FROM t")), "needs a name"),
        (definition("", Some("SELECT random() AS a")), "random numbers"),
        (indexed("prise"), "choose from place, id, key, version, price"),
        (indexed("price\"); DROP TABLE t"), "choose from"),
        (Definition::default(), "actor type"),
    ] {
        let error = wrong.plan("all").unwrap_err();
        assert!(error.message.contains(said), "{wrong:?}: {error}");
    }
    for name in ["", "Open", "a\"b", "query", "a_search", "_views", "sqlite_x"] {
        assert!(indexed("price").plan(name).is_err(), "{name}");
    }
}

#[test]
fn a_select_reads_the_views_that_it_names_in_any_spelling() {
    let views = texts("bids lots sellers users");
    let reads = |sql: &str| {
        let select = Select {
            sql: sql.to_owned(),
            ..Select::default()
        };
        select.reads(views.iter())
    };
    let sql = "SELECT * FROM main.LOTS, [bids], 'sellers_search_data' -- users";
    assert_eq!(reads(sql).unwrap(), texts("bids lots sellers"));
    assert!(reads("DELETE FROM lots").is_err() && reads("SELECT 1; SELECT 2").is_err());
}
