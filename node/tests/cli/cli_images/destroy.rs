//! `clinch actors destroy --list`.

use super::*;

#[test]
fn destroy_takes_the_list_of_find_asks_and_can_be_repeated() {
    let site = Site::new();
    for (key, count) in [("a", 1), ("b/c", 1), ("again", 1), ("other", 2)] {
        site.json(&format!("call counter {key} increment [{count}]"));
    }
    let found = text(
        &site
            .output("actors find counter --where count=1 --json", 0)
            .stdout,
    );
    site.write(
        "list",
        format!("\u{feff}{}\r\n{found}", found.replace('\n', "\r\n")),
    );
    site.write("cut", &found[..found.len() - 5]);
    site.write("wrong", found.replace("again", "other"));
    site.refuses("destroy --list cut --yes", 2, "not the lines of");
    site.refuses(
        "destroy --list wrong --yes",
        2,
        "but that is default/counter/again",
    );
    site.refuses("destroy --list list --namespace shop --yes", 2, "--namespace is");
    site.refuses("destroy --list list", 1, "Destroy 3 actors");
    let count = |line: &str, member: &str| site.json(line)[member].as_array().unwrap().len();
    assert_eq!(count("destroy --list list --dry-run", "would_destroy"), 3);
    site.write("array", format!(" [{}]", found.trim().replace('\n', ",\n")));
    assert_eq!(count("destroy --list array --dry-run", "would_destroy"), 3);
    assert_eq!(count("destroy counter a --dry-run", "would_destroy"), 1);
    assert_eq!(count("ls counter", "actors"), 4);

    site.json("destroy counter again");
    site.json("call counter again increment [1]");
    assert_eq!(count("destroy --list list --yes", "destroyed"), 2);
    site.refuses("destroy --list list", 0, "counter/again was created again");
    assert_eq!(count("ls counter", "actors"), 2);
}
