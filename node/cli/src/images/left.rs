//! The sends around the replacement of an actor: those of the image, which are not sent again, and those that undone turns have left.

use clinch_shard::images::{ListedSend, Summary};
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

fn status(send: &ListedSend) -> &'static str {
    if send.has_failed { "failed" } else { "waiting" }
}

/// Lists both kinds. Returns how many the undone turns have left.
pub(super) fn show(image: &Summary, present: Option<&Summary>, lines: &mut Lines) -> usize {
    let stays = |send: &ListedSend| {
        present.is_some_and(|now| {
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
    let Some(present) = present else { return 0 };
    let left = Vec::from_iter(undone(image, present));
    for (id, send) in &left {
        lines.say(
            &present.identity.name,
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
