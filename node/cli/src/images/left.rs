//! What happens to undelivered sends when an image replaces their sender.
//!
//! The sends in the image are not sent again. The replacement undoes the turns after the image, but their sends stay in the outbox
//! unless the user drops them.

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

/// The undelivered sends that `present` has made after the image was taken. Without an image of this actor, all of them.
fn undone<'a>(image: Option<&Summary>, present: &'a Summary) -> Vec<(SendId, &'a ListedSend)> {
    let source = present.identity.id;
    let is_undone = |send: &&ListedSend| match image.filter(|image| image.identity.id == source) {
        Some(image) => send.is_after(image.version) && !image.listed_sends.iter().any(|known| known.is(send)),
        None => true,
    };
    let id = |number| SendId { source, number };
    let sends = present.listed_sends.iter().filter(is_undone);
    sends.map(|send| (id(send.number), send)).collect()
}

/// For an actor that was destroyed after the image: a copy of its summary that lists the sends which the cluster still has of it.
/// `None` if they cannot be read, or if their numbers no longer show which are in the image.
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
    // A namespace import renumbers sends far above the version of the image, so its old sends would look like later ones.
    let is_renumbered = |send: &ListedSend| send.is_after(Version(image.version.0 + (1 << 16)));
    let is_clear = image.listed_sends.is_empty() || !actor.listed_sends.iter().any(is_renumbered);
    is_clear.then_some(actor)
}

fn status(send: &ListedSend) -> &'static str {
    if send.has_failed { "failed" } else { "waiting" }
}

/// Prints the waiting sends of the image, and the sends made after it. Returns the number of the latter.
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
    let left = Vec::from_iter(senders.iter().flat_map(|sender| undone(Some(image), sender)));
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

/// Drops the sends that the replaced actor has made after the image, and says for each whether it may still arrive.
pub(super) async fn drop_undone(gateway: &Gateway, image: Option<&Summary>, replaced: &Summary) -> Outcome {
    // Newest first: sends are delivered in order, so dropping an earlier one would release the next.
    for (id, send) in undone(image, replaced).into_iter().rev() {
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
