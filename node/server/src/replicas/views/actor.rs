//! The built-in actor with the definitions of a namespace's views. Its owner answers the queries.
//!
//! Invariant: a query takes `&self`, so no row reaches the log. It waits for no other call of this actor: a change may be queued between
//! the two.

use std::sync::{Arc, Weak};

use ciborium::Value;
use clinch_actor::stored::to_cbor;
use clinch_actor::views::{DEFINE, LIST, OLD_LAYOUT, PROBE, SELECT, unpack};
use clinch_actor::{Actor, Any, Args, Ctx, Error, RawHandle, Result, Spec, reply};
use clinch_types::find::{Query, invalid};
use clinch_types::view::{Definition, Select};
use clinch_types::{CallError, code, group};
use serde::{Deserialize, Serialize};

use super::{Definitions, NodeViews};

/// The action with which nodes read the definitions.
pub(super) const READ: &str = "@read";
/// Most views of a namespace.
const VIEWS_MAX: usize = 16;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Catalogue {
    views: Definitions,
}

fn node_of(c: &Ctx<Catalogue>) -> Result<Arc<NodeViews>> {
    let node = c.data::<Weak<NodeViews>>()?.upgrade();
    node.ok_or_else(|| Error::new(group::GUARD, code::SERVICE_UNAVAILABLE, "this node is stopping"))
}

fn answer(message: &impl Serialize) -> Result<Vec<u8>> {
    reply(&Any(Value::Bytes(to_cbor(message))))
}

/// One step of a search, so that a change of the definitions waits for no more.
async fn probe(c: Ctx<Catalogue>, mut args: Args) -> Result<Vec<u8>> {
    let (query, cursor): (Query, Option<String>) = unpack(args.take("request")?)?;
    let (node, cursor) = (node_of(&c)?, cursor.and_then(|text| text.parse().ok()));
    let step = Box::pin(node.parts.router.find_step(c.namespace(), &query, cursor)).await;
    let step = step.map_err(CallError::into_actor_error)?;
    answer(&(step.page, step.next.map(|next| next.to_string())))
}

impl Catalogue {
    /// The last release would take this actor for a hosted one.
    fn new(c: &Ctx<Self>) -> Result<Self> {
        let state = node_of(c)?.parts.control.state();
        match state.is_some_and(|state| state.layouts.is_newest()) {
            true => Ok(Self::default()),
            false => Err(Error::new(group::GUARD, code::NOT_SUPPORTED, OLD_LAYOUT)),
        }
    }

    fn define(&mut self, c: &Ctx<Self>, mut args: Args) -> Result<Vec<u8>> {
        let is_changed = match unpack::<(String, Option<Definition>)>(args.take("request")?)? {
            (name, Some(definition)) => self.add(name, &definition)?,
            (name, None) => self.views.remove(&name).is_some(),
        };
        node_of(c)?.keep(c.namespace(), Some(&self.views));
        answer(&is_changed)
    }

    fn add(&mut self, name: String, definition: &Definition) -> Result<bool> {
        clinch_actor::database::check_sql(&definition.plan(&name)?.query)?;
        if let Some(stored) = self.views.get(&name) {
            if serde_json::from_str::<Definition>(stored).is_ok_and(|stored| stored.is_same(definition)) {
                return Ok(false);
            }
            let message = format!(
                "view `{name}` has another definition: choose a new name, or run `clinch views rm {name}` first"
            );
            return Err(Error::new(group::VIEW, "exists", message));
        }
        if self.views.len() >= VIEWS_MAX {
            let message =
                format!("a namespace has at most {VIEWS_MAX} views: remove one with `clinch views rm`");
            return Err(invalid(message).into());
        }
        let text = serde_json::to_string(definition).map_err(Error::internal)?;
        Ok(self.views.insert(name, text).is_none())
    }

    fn list(&self, c: &Ctx<Self>) -> Result<Vec<u8>> {
        let keeper = node_of(c)?.keep(c.namespace(), Some(&self.views));
        let statuses = self.views.iter().map(|(name, text)| {
            let mut status = keeper.status(name);
            status.definition = serde_json::from_str(text).ok();
            status
        });
        answer(&Vec::from_iter(statuses))
    }

    async fn select(&self, c: Ctx<Self>, mut args: Args) -> Result<Vec<u8>> {
        let select: Select = unpack(args.take("request")?)?;
        if self.views.is_empty() {
            let message = "the namespace has no views: `clinch views create` adds one";
            return Err(Error::new(group::VIEW, code::NOT_FOUND, message));
        }
        let node = node_of(&c)?;
        answer(&node.select(c.namespace(), &self.views, select).await?)
    }
}

impl Actor for Catalogue {
    const NAME: &'static str = "views";
    type Handle = RawHandle;
    type Vars = ();
    type ConnState = ();

    fn spec() -> Spec<Self> {
        Spec::<Self>::with_create(|c, _| Box::pin(async move { Self::new(&c) }))
            .exclusive(DEFINE, |this, c, args| {
                Box::pin(async move { this.define(&c, args) })
            })
            .internal()
            .shared(READ, |this, _, _| Box::pin(async move { answer(&this.views) }))
            .internal()
            .shared(LIST, |this, c, _| Box::pin(async move { this.list(&c) }))
            .internal()
            .shared(PROBE, |_, c, args| Box::pin(probe(c, args)))
            .internal()
            .shared(SELECT, |this, c, args| Box::pin(this.select(c, args)))
            .internal()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_keep_their_stored_bytes() {
        let text = r#"{"name":"lot","key_prefix":"a","where":["n>1"],"fields":["n"],"sql":"SELECT ? AS m","args":[2],"indexes":[["n"]],"search":["m"]}"#;
        let definition: Definition = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&definition).unwrap(), text);
        let views = Definitions::from([("a".to_owned(), "{}".to_owned())]);
        assert_eq!(
            clinch_actor::encode(&Catalogue { views }).unwrap(),
            b"\xa1\x65views\xa1\x61a\x62{}"
        );
    }
}
