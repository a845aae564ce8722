//! `clinch regions diff` and `clinch regions discard`: what only a lost region has, after a copy has taken over.
//!
//! Invariant: memory is bounded by one page of the list.

use clinch_client::{HttpClient, percent_encode};
use clinch_types::text::visible;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::regions::Lost;
use crate::exit::{Failure, Outcome};
use crate::terminal::{Progress, grouped, print, say};
use crate::typed::{Ask as _, WithJson};
use clinch_server::internal::model::{ActorList, ChangedActor, Discarded, Paged};

/// A page of the list.
type Changed = ActorList<WithJson<ChangedActor>>;

impl Lost {
    fn path(&self) -> String {
        let (namespace, from) = (percent_encode(&self.namespace), percent_encode(&self.from));
        format!("/namespaces/{namespace}/lost/{from}")
    }

    /// Sends a request as often as its answers have a cursor, and gives each answer to `then`.
    async fn each_page<T: DeserializeOwned>(
        &self,
        client: &HttpClient,
        (method, query): (Method, &str),
        mut then: impl FnMut(&T) -> Outcome,
    ) -> Outcome {
        let mut cursor = String::new();
        loop {
            let path = format!("{}?cursor={}{query}", self.path(), percent_encode(&cursor));
            let answer = client.ask::<Paged<T>>(method.clone(), &path, None).await?.value;
            then(&answer.page)?;
            match answer.cursor {
                Some(next) => cursor = next,
                None => return Ok(()),
            }
        }
    }
}

pub(super) async fn diff(lost: &Lost, with_states: bool) -> Outcome {
    let client = lost.common.remote.client()?;
    let query = if with_states { "&states=true" } else { "" };
    let mut count = 0;
    lost.each_page(&client, (Method::GET, query), |page: &Changed| {
        count += page.actors.len() as u64;
        let mut actors = page.actors.iter();
        actors.try_for_each(|actor| lost.common.show(&actor.json, &actor_text(actor)))
    })
    .await?;
    if lost.common.json {
        return Ok(());
    }
    print(&summary(count, lost))
}

pub(super) async fn discard(lost: &Lost, data_is_not_needed: bool) -> Outcome {
    let client = lost.common.remote.client()?;
    let Lost {
        from,
        namespace,
        common,
    } = lost;
    let mut count = 0;
    let counted = lost.each_page(&client, (Method::GET, ""), |page: &Changed| {
        count += page.actors.len() as u64;
        Ok(())
    });
    let counted = counted.await;
    if !data_is_not_needed {
        counted?;
        return Err(Failure::usage(format!(
            "{}. `clinch regions diff --from {from} --namespace {namespace} --states` shows them. If you do not need the old data, repeat the \
             command with --data-is-not-needed",
            summary(count, lost)
        )));
    }
    // Nothing can be counted after a deletion that was interrupted, or in a region that was given up.
    if counted.is_ok() {
        say(&summary(count, lost));
    }
    let (mut progress, mut has_begun, mut is_given_up) = (Progress::new(), false, false);
    lost.each_page(&client, (Method::DELETE, ""), |page: &Discarded| {
        if !std::mem::replace(&mut has_begun, true) {
            progress.update(&format!("deleting the old data of {namespace} in region {from}"));
        }
        is_given_up = page.given_up == Some(true);
        Ok(())
    })
    .await?;
    drop(progress);
    let text = if is_given_up {
        format!(
            "region {from} was given up, and the cluster keeps nothing about its old data of {namespace} any more"
        )
    } else {
        format!(
            "region {from} has no old data of {namespace} any more: `clinch namespaces set {namespace} --copy {from}` makes a copy there"
        )
    };
    common.show(&json!({ "namespace": namespace, "region": from }), &text)
}

fn summary(count: u64, lost: &Lost) -> String {
    let Lost { from, namespace, .. } = lost;
    match count {
        0 => format!("region {from} has nothing of {namespace} that the copy did not have"),
        1 => format!("region {from} has changes of 1 actor of {namespace} that the copy did not have"),
        _ => format!(
            "region {from} has changes of {} actors of {namespace} that the copy did not have",
            grouped(count)
        ),
    }
}

/// An actor of the list, with a line for each part of its contents.
fn actor_text(actor: &ChangedActor) -> String {
    let change = match (actor.version, actor.copied_version) {
        (None, copied) => format!(
            "destroyed after the copy, which had version {}",
            copied.unwrap_or_default()
        ),
        (Some(version), None) => format!("created after the copy, version {version}"),
        (Some(version), Some(copied)) if version == copied => {
            format!("changed without a turn, version {version}")
        }
        (Some(version), Some(copied)) => format!("changed, version {version}, the copy had {copied}"),
    };
    let [id, name, key] = [&actor.id, &actor.name, &actor.key].map(|text| visible(text));
    let mut shown = format!("{id}  {name} {key}  {change}");
    for (part, value) in [
        ("state", &actor.state),
        ("kv", &actor.kv),
        ("queue", &actor.queue),
        ("schedules", &actor.schedules),
    ] {
        if !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty()) {
            shown.push_str(&format!("\n    {part}: {}", visible(&value.to_string())));
        }
    }
    if actor.is_cut {
        shown.push_str("\n    there is more, which is too long to be shown");
    }
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn actor_text(actor: &Value) -> String {
        super::actor_text(&serde_json::from_value(actor.clone()).unwrap())
    }

    #[test]
    fn an_actor_of_the_list_is_a_line_and_its_contents_follow() {
        let actor = |change: &str, version: Value, copied: Value| json!({ "id": "00ff", "name": "cart", "key": "a\nb\u{1b}", "change": change, "version": version, "copied_version": copied });
        let mut changed = actor("changed", json!(3), json!(2));
        assert_eq!(
            actor_text(&changed),
            "00ff  cart a\\nb\\u001b  changed, version 3, the copy had 2"
        );
        changed["state"] = json!({ "items": "x\n" });
        changed["kv"] = json!([]);
        changed["queue"] = json!([7]);
        let text = actor_text(&changed);
        let lines: Vec<&str> = text.lines().skip(1).collect();
        assert_eq!(lines, ["    state: {\"items\":\"x\\n\"}", "    queue: [7]"]);
        for (actor, said) in [
            (
                actor("created", json!(1), Value::Null),
                "created after the copy, version 1",
            ),
            (actor("destroyed", Value::Null, json!(4)), "which had version 4"),
            (
                actor("changed", json!(4), json!(4)),
                "changed without a turn, version 4",
            ),
        ] {
            assert!(actor_text(&actor).ends_with(said), "{said}");
        }
    }
}
