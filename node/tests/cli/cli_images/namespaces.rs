//! `clinch namespaces export` and `import`.

use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::thread::Builder;

use super::*;
use crate::cli_support::{CALM, wait_until};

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
    site.refuses("import live.image --replace", 1, "it has a namespace");
    site.fails("namespaces export other --to other.image", 1, "no actors");
    site.output("namespaces rm acme --yes", 0);
    site.output("backup --to backup", 0);
    site.fails("namespaces export acme --to acme.image", 1, "was removed at");

    let page = include_str!("../../../../docs/guide/images.md").replace("/var/backups/shop", "backup");
    for line in page
        .lines()
        .filter_map(|line| line.strip_prefix("$ clinch namespaces "))
        .filter(|line| line.contains("acme"))
    {
        site.output(&format!("namespaces {line}"), 0);
    }
    assert_eq!(all.map(add), [2, 2, 3]);
    assert_eq!(site.id("counter a --namespace acme"), id);
    site.output("namespaces rm acme --yes", 0);
    site.output("namespaces import live.image", 0);
    assert_eq!(all.map(add), [3, 3, 4]);
}

/// Runs the import through a proxy that passes no large request, and kills it when the namespace is closed.
fn import_and_kill(site: &Site) {
    let (proxy, node) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        site.gateway.replace("http://", ""),
    );
    let gateway = format!("http://{}", proxy.local_addr().unwrap());
    let relay = move || {
        for client in proxy.incoming().map(Result::unwrap) {
            let node = TcpStream::connect(&node).unwrap();
            for (from, to) in [(&client, &node), (&node, &client)] {
                let (from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                Builder::new()
                    .spawn(move || std::io::copy(&mut from.take(100 << 10), &mut to))
                    .unwrap();
            }
        }
    };
    Builder::new().spawn(relay).unwrap();
    let image = site.dir.path().join("image").display().to_string();
    let args = [
        "namespaces",
        "import",
        &image,
        "--run-pending-work",
        "--gateway",
        &gateway,
    ];
    let _command = Running::start(&args, site.dir.path().join("import.log"));
    wait_until("the namespace is closed", || {
        text(&site.output("status", 0).stdout)
            .contains("closed for its import")
            .then_some(())
    });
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
    import_and_kill(&site);
    site.output("namespaces open acme", 0);
    assert_eq!(site.json("call counter new getCount --namespace acme"), 0);
    site.output("namespaces rm acme --yes", 0);
    import_and_kill(&site);
    site.write("undo", b"kept");
    let again = "namespaces import image --run-pending-work --replace --undo-to undo --dry-run";
    site.output(again, 0);
    site.output("namespaces import image --run-pending-work", 0);
    site.fails(again, 2, "undo exists");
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
    site.output("namespaces rm acme --yes", 0);
    import_and_kill(&site);
    let replaced = site.output("namespaces import image --replace --run-pending-work --yes", 0);
    assert!(text(&replaced.stderr).contains("no undo file is written"));
    assert_eq!(site.json("call tenant a count --namespace acme"), 1);
}

#[test]
fn namespace_of_two_regions_is_restored_or_imported_and_its_actors_are_found_by_id() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(2).to_string());
    let folder = dir.path().join("cluster").display().to_string();
    let mut args = vec![
        "up",
        "--regions",
        "eu:1,us:1",
        "--dir",
        &folder,
        "--base-port",
        &port,
    ];
    args.extend(CALM.iter().flat_map(|setting| ["--set", setting]));
    let mut _node = Running::start(&args, dir.path().join("up.log"));
    while !_node.line().starts_with("ready") {}
    let site = Site {
        _node,
        dir,
        gateway: format!("http://127.0.0.1:{port}"),
    };
    site.output("namespaces create acme", 0);
    let ids = [("eu", "eu"), ("eu", "us"), ("us", "eu"), ("us", "us")].map(|(born, home)| {
        let query = format!("rvt-namespace=acme&rvt-method=getOrCreate&rvt-runner=default&rvt-key={born}-{home}&rvt-region={born}");
        curl(&[&format!("{}/gateway/counter/action/getCount?{query}", site.gateway), "-d", "{}"]);
        let id = site.id(&format!("counter {born}-{home} --namespace acme"));
        site.output(&format!("actors move {id} --region {home} --namespace acme"), 0);
        id
    });
    let counts_are = |site: &Site, count: u32| {
        for id in &ids {
            let (_, body) = curl(&[
                &format!("{}/gateway/{id}/action/increment", site.gateway),
                "-d",
                r#"{"args":[1]}"#,
            ]);
            assert_eq!(body, json!({ "output": count }).to_string(), "{id}");
        }
    };
    counts_are(&site, 1);
    site.output("namespaces export acme --to acme.image", 0);
    let regions = || {
        ["eu", "us"].map(|region| {
            let listed = text(
                &site
                    .output(
                        &format!("actors ls counter --namespace acme --region {region} --json"),
                        0,
                    )
                    .stdout,
            )
            .to_owned();
            ids.each_ref().map(|id| listed.contains(id))
        })
    };
    site.output("namespaces set acme --copy us", 0);
    site.output("backup --to backup", 0);
    counts_are(&site, 2);
    site.output(&format!("actors move {} --region us --namespace acme", ids[0]), 0);
    site.output(&format!("actors destroy {} --namespace acme", ids[3]), 0);
    // The key comes to the region of the gateway.
    assert_eq!(site.json("call counter us-us increment [9] --namespace acme"), 9);
    site.output("namespaces restore acme --from backup --yes", 0);
    assert_eq!(
        regions(),
        [[false, false, true, true], [true, true, false, false]]
    );
    site.output(&format!("actors move {} --region us --namespace acme", ids[3]), 0);
    counts_are(&site, 2);
    for key in ["eu-eu", "eu-us", "us-eu", "us-us"] {
        assert_eq!(
            site.json(&format!("call counter {key} getCount --namespace acme")),
            2
        );
    }
    site.fails("namespaces rm acme --yes", 1, "it has a copy");
    site.output("namespaces set acme --no-copy", 0);
    for region in ["us", "eu"] {
        site.output("namespaces rm acme --yes", 0);
        site.fails("namespaces import acme.image", 1, "--region");
        site.output(&format!("namespaces create acme --region {region}"), 0);
        site.output("namespaces import acme.image", 0);
        counts_are(&site, 2);
    }
    let dev = Site::new();
    dev.output(
        &format!(
            "namespaces|import|{}",
            site.dir.path().join("acme.image").display()
        ),
        0,
    );
    counts_are(&dev, 2);
}
