//! `clinch namespaces export` and `import`.

use super::*;

#[test]
fn removed_namespace_comes_back_from_a_backup_with_its_ids() {
    let site = Site::new();
    site.output("namespaces create acme", 0);
    let add = |(namespace, key): (&str, &str)| {
        site.json(&format!(
            "call counter {key} increment [1] --namespace {namespace}"
        ))
    };
    let all = [("acme", "a"), ("acme", "b"), ("default", "a")];
    assert_eq!(all.map(add), [1; 3]);
    let id = site.id("counter a --namespace acme");
    site.output("backup --to backup", 0);
    assert_eq!(all.map(add), [2; 3]);
    site.output("namespaces export acme --to live.image", 0);
    site.fails("namespaces import live.image", 1, "it has actors");
    site.fails("namespaces export other --to other.image", 1, "no actors");
    site.output("namespaces rm acme --yes", 0);
    site.output("backup --to backup", 0);
    site.fails("namespaces export acme --to acme.image", 1, "was removed at");

    let page = include_str!("../../../../docs/guide/images.md").replace("/var/backups/shop", "backup");
    for line in page
        .lines()
        .filter_map(|line| line.strip_prefix("$ clinch namespaces "))
    {
        site.output(&format!("namespaces {line}"), 0);
    }
    assert_eq!(all.map(add), [2, 2, 3]);
    assert_eq!(site.id("counter a --namespace acme"), id);
    site.output("namespaces rm acme --yes", 0);
    site.output("namespaces import live.image", 0);
    assert_eq!(all.map(add), [3, 3, 4]);
}

#[test]
fn namespace_of_a_release_is_imported_only_if_it_is_whole_and_stays_closed_until_then() {
    let (site, image) = (Site::new(), include_bytes!("../../released/namespace.image"));
    for (bytes, why) in [
        (&image[..image.len() - 1], "it is cut off"),
        (RELEASED, "single actors"),
        (&image[..], "--run-pending-work"),
    ] {
        site.write("image", bytes);
        site.fails("namespaces import image", 1, why);
    }
    assert_eq!(text(&site.output("namespaces ls", 0).stdout).trim(), "default");
    site.output("namespaces create acme", 0);
    site.output("namespaces limit acme --mib 1", 0);
    site.fails(
        "namespaces import image --run-pending-work",
        1,
        "run the command again",
    );
    assert!(text(&site.output("status", 0).stdout).contains("closed for its import"));
    site.output("namespaces limit acme --none", 0);
    site.output("namespaces import image --run-pending-work", 0);
    site.fails("namespaces open acme", 1, "is not being imported");
    assert_eq!(
        site.json("call counter a increment [7] --idempotency-key old --namespace acme"),
        7
    );
    assert_eq!(site.json("call tenant a count --namespace acme"), 1);
    assert_eq!(
        site.json("call purchase a steps --namespace acme"),
        json!(["reserve", "charge"])
    );
    site.refuses("call counter paused getCount --namespace acme", 1, "is paused");
}
