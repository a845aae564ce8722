//! The sends around the replacement of an actor: those of the image, which are not sent again, and those that undone turns have left.

use clinch_client::percent_encode;
use clinch_shard::images::{ListedSend, Summary};
use clinch_types::Version;
use clinch_types::sends::{SendId, SendsPage};
use clinch_types::text::visible;
use http::Method;

use super::Gateway;
use super::review::Lines;
use crate::exit::Outcome;
use crate::terminal::say;
use crate::typed::Ask as _;

/// The sends of the present actor of which the image knows nothing.
fn undone<'a>(image: &'a Summary, present: &'a Summary) -> impl Iterator<Item = (SendId, &'a ListedSend)> {
    let source = present.identity.id;
    let is_undone = move |send: &&ListedSend| {
        source != image.identity.id
            || send.is_after(image.version) && !image.listed_sends.iter().any(|known| known.is(send))
    };
    present.listed_sends.iter().filter(is_undone).map(move |send| {
        (
            SendId {
                source,
                number: send.number,
            },
            send,
        )
    })
}

/// An actor of the image that was destroyed since, with the sends that it has left. `None` if they cannot be read, or cannot be told from
/// those of the image.
pub(super) async fn destroyed(gateway: &Gateway, image: &Summary) -> Option<Summary> {
    let (mut actor, mut next) = (image.clone(), Some(String::new()));
    actor.listed_sends.clear();
    while let Some(cursor) = next {
        let path = format!(
            "/cluster/sends?from={}&cursor={}",
            image.identity.id,
            percent_encode(&cursor)
        );
        let page = gateway
            .client
            .ask::<SendsPage>(Method::GET, &path, None)
            .await
            .ok()?;
        actor
            .listed_sends
            .extend(page.sends.iter().map(ListedSend::of_undelivered));
        next = page.value.cursor;
    }
    // The import of a namespace gives sends far higher numbers.
    let is_renumbered = |send: &ListedSend| send.is_after(Version(image.version.0 + (1 << 16)));
    let is_clear = image.listed_sends.is_empty() || !actor.listed_sends.iter().any(is_renumbered);
    is_clear.then_some(actor)
}

fn status(send: &ListedSend) -> &'static str {
    if send.has_failed { "failed" } else { "waiting" }
}

/// Lists both kinds. Returns how many the undone turns have left.
pub(super) fn show(image: &Summary, senders: &[&Summary], lines: &mut Lines) -> usize {
    let stays = |send: &ListedSend| {
        senders.iter().any(|now| {
            now.identity.id == image.identity.id && now.listed_sends.iter().any(|other| other.is(send))
        })
    };
    for send in image.listed_sends.iter().filter(|send| !send.has_failed) {
        let fate = if stays(send) {
            "has not arrived yet, and stays"
        } else {
            "is not sent again"
        };
        lines.say(
            &image.identity.name,
            &format!("a send that was under way {fate}: {}", send.text),
        );
    }
    let left = Vec::from_iter(senders.iter().flat_map(|sender| undone(image, sender)));
    for (id, send) in &left {
        lines.say(
            &senders[0].identity.name,
            &format!(
                "an undone turn has left the {} send {id}: {}",
                status(send),
                send.text
            ),
        );
    }
    left.len()
}

/// Drops the sends that the undone turns of a replaced actor have left, and names each for which it is too late.
pub(super) async fn drop_undone(gateway: &Gateway, image: &Summary, replaced: &Summary) -> Outcome {
    // The last one first: a send leaves when the one before it is gone.
    for (id, send) in Vec::from_iter(undone(image, replaced)).into_iter().rev() {
        let path = format!("/cluster/sends/drop?id={id}&status={}", status(send));
        let page = gateway.client.ask::<SendsPage>(Method::POST, &path, None).await?;
        let fate = if page.sends.is_empty() {
            "was not dropped, and may arrive"
        } else {
            "is dropped, and no undo brings it back"
        };
        say(&visible(&format!("the send {id} {fate}: {}", send.text)));
    }
    Ok(())
}
