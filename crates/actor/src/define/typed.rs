//! Implements the interface a node runs for a typed actor.
//!
//! Invariant: a result is sent only after [`Turn::verdict`] accepted it. An error is sent only as a definite one.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use clinch_types::{code, group, limits};

use super::actor::{ResponseFn, Run};
use super::connection_hooks;
use super::registry::RegistryError;
use crate::context::turn::Effect;
use crate::trace::CodeSpan;
use crate::{
    Access, ActionInfo, Actor, ActorOptions, ActorType, Any, Args, BoxFuture, ConnHooks, ConnSeat, Ctx,
    Error, Frame, Hook, Input, Spec, StateArc, Turn, UnknownFields, UnreadArguments, cbor, raw_http,
};

/// A typed actor as an [`ActorType`].
pub struct TypeOf<A: Actor> {
    spec: Arc<Spec<A>>,
    index: BTreeMap<&'static str, usize>,
    options: ActorOptions,
    drops_unknown_fields: bool,
}

impl<A: Actor> TypeOf<A> {
    /// Checks the type's names and options.
    ///
    /// # Errors
    /// Names the error and the actor.
    pub fn new() -> Result<Self, RegistryError> {
        check_actor_name(A::NAME)?;
        let options = A::options().validate().map_err(|source| RegistryError::Options {
            actor: A::NAME,
            source,
        })?;
        let spec = A::spec();
        if let Some(Err(reason)) = spec.schema.as_ref().map(|schema| schema.check()) {
            return Err(RegistryError::Migration {
                actor: A::NAME,
                reason,
            });
        }
        let mut index = BTreeMap::new();
        let names = spec.infos.iter().map(|info| info.name).enumerate();
        for (position, action) in names.chain(spec.aliases.iter().copied()) {
            let actor = A::NAME;
            if action.is_empty() || action.len() > limits::ACTION_NAME_MAX {
                return Err(RegistryError::ActionName { actor, action });
            }
            if index.insert(action, position).is_some() {
                return Err(RegistryError::DuplicateAction { actor, action });
            }
        }
        Ok(Self {
            spec: Arc::new(spec),
            index,
            options,
            drops_unknown_fields: false,
        })
    }

    fn info(&self, action: usize) -> &'static str {
        self.spec.infos.get(action).map_or("?", |info| info.name)
    }

    /// Decodes a state with `migrate` if that applies, and otherwise with `read`.
    fn decode_with(
        &self,
        version: u32,
        bytes: &[u8],
        read: impl FnOnce(&[u8]) -> Result<(A, Option<UnknownFields>), cbor::CborError>,
    ) -> Result<(StateArc, Option<UnknownFields>), Error> {
        let (name, ours) = (A::NAME, A::VERSION);
        if version > ours {
            let message =
                format!("the state of {name} has version {version}, this node's code has version {ours}");
            return Err(Error::new(group::ACTOR, code::STATE_TOO_NEW, message));
        }
        let (state, unknown) = match self.spec.migrate {
            Some(migrate) if version < ours => {
                let state = migrate(version, bytes).map_err(|e| {
                    Error::internal(format!("migrating {name} from version {version} to {ours}: {e}"))
                })?;
                (state, None)
            }
            _ => read(bytes).map_err(|e| {
                Error::internal(format!("reading the state of {name}, version {version}: {e}"))
            })?,
        };
        Ok((Arc::new(state), unknown.filter(|_| version == ours)))
    }

    /// Runs work on the state in an exclusive turn that starts and ends with it.
    fn conn_turn(
        &self,
        mut state: StateArc,
        turn: Arc<Turn>,
        what: &'static str,
        work: impl for<'a> FnOnce(&'a Spec<A>, &'a mut A, Ctx<A>) -> BoxFuture<'a, Result<Vec<u8>, Error>>
        + Send
        + 'static,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        let spec = self.spec.clone();
        let span = CodeSpan::of(&turn, what);
        let run = async move {
            let result = match unique::<A>(&mut state) {
                Ok(actor) => work(&spec, actor, Ctx::new(turn.clone())).await,
                Err(error) => Err(error),
            };
            let result = result
                .map_err(Error::into_definite)
                .and_then(|output| turn.verdict(what).map(|()| output));
            (state, result)
        };
        span.around(Box::pin(run))
    }

    fn hook_fn(&self, hook: Hook) -> Option<crate::define::actor::HookFn<A>> {
        self.spec
            .hooks
            .iter()
            .find(|(at, _)| *at == hook)
            .map(|(_, run)| *run)
    }
}

fn check_actor_name(name: &'static str) -> Result<(), RegistryError> {
    let bad = |reason| Err(RegistryError::ActorName { name, reason });
    if name.is_empty() {
        return bad("it is empty");
    }
    if name.chars().count() > limits::ACTOR_NAME_MAX {
        return bad("it is longer than 64 characters");
    }
    if name
        .chars()
        .any(|c| matches!(c, '/' | '@' | ',') || c.is_whitespace() || c.is_control())
    {
        return bad("it contains one of `/`, `@`, `,`, white space or a control character");
    }
    Ok(())
}

/// The node misused the interface: an action of another kind, or a state of another type.
fn misuse(what: &str) -> Error {
    Error::internal(format!("the actor was run incorrectly by its node: {what}"))
}

/// The final check of a result before it is sent.
fn finish(turn: &Turn, name: &str, result: Result<Vec<u8>, Error>) -> Result<Vec<u8>, Error> {
    let output = result.map_err(Error::into_definite)?;
    turn.verdict(name)?;
    let (len, max) = (output.len(), limits::REPLY_MAX);
    if len > max {
        let message = format!("the reply of {name} has {len} bytes, at most {max} are allowed");
        return Err(Error::new(group::MESSAGE, code::OUTGOING_TOO_LONG, message));
    }
    Ok(output)
}

/// The state, with exclusive access.
pub(crate) fn unique<A: Actor>(state: &mut StateArc) -> Result<&mut A, Error> {
    Arc::get_mut(state)
        .ok_or_else(|| misuse("its state is shared during an exclusive turn"))?
        .downcast_mut()
        .ok_or_else(|| misuse("its state has another type"))
}

/// The state, shared with other readers.
pub(crate) fn borrowed<A: Actor>(state: &StateArc) -> Result<&A, Error> {
    state
        .downcast_ref()
        .ok_or_else(|| misuse("its state has another type"))
}

/// Parses the arguments and records their number.
fn parse_args(turn: &Turn, name: &'static str, bytes: &[u8]) -> Result<Args, Error> {
    let args = Args::parse(name, bytes)?;
    turn.set_argument_count(args.len());
    Ok(args)
}

/// Passes a result through `before_action_response`.
fn pass<A: Actor>(
    before: Option<ResponseFn<A>>,
    state: &A,
    turn: &Arc<Turn>,
    name: &str,
    result: Result<Vec<u8>, Error>,
) -> Result<Vec<u8>, Error> {
    match (before, result) {
        (Some(before), Ok(output)) if !crate::is_built_in_action(name) => {
            let value = Any(cbor::value(&output).map_err(|e| Error::internal(e.to_string()))?);
            cbor::to_vec(&before(state, &Ctx::new(turn.clone()), name, value)?)
        }
        (_, result) => result,
    }
}

impl<A: Actor> ActorType for TypeOf<A> {
    fn name(&self) -> &'static str {
        A::NAME
    }

    fn version(&self) -> u32 {
        A::VERSION
    }

    fn options(&self) -> &ActorOptions {
        &self.options
    }

    fn actions(&self) -> &[ActionInfo] {
        &self.spec.infos
    }

    #[cfg(feature = "openapi")]
    fn openapi(&self) -> Option<super::openapi::TellApi> {
        self.spec.openapi
    }

    #[cfg(feature = "typescript")]
    fn typescript(&self) -> Option<crate::TellTypes> {
        self.spec.typescript
    }

    fn action(&self, name: &str) -> Option<usize> {
        self.index.get(name).copied()
    }

    fn check_arguments(&self, action: usize, args: &[u8]) -> Result<UnreadArguments, Error> {
        let Some((_, decode)) = self.spec.arguments.iter().find(|(at, _)| *at == action) else {
            return Ok(UnreadArguments::default());
        };
        let mut args = Args::parse(self.info(action), args)?;
        let (decoded, fields) = cbor::skipped::in_arguments(|| decode(&mut args));
        let extra = args.len();
        decoded.map(|()| UnreadArguments { extra, fields })
    }

    fn schema(&self) -> Option<&Arc<dyn crate::database::Schema>> {
        self.spec.schema.as_ref()
    }

    fn has_hook(&self, hook: Hook) -> bool {
        self.hook_fn(hook).is_some()
    }

    fn create(&self, turn: Arc<Turn>, input: Option<Bytes>) -> BoxFuture<'static, Result<StateArc, Error>> {
        let create = self.spec.create;
        let span = CodeSpan::of(&turn, "create");
        let work = async move {
            let made = create(Ctx::new(turn.clone()), Input(input))
                .await
                .map_err(Error::into_definite)?;
            turn.verdict("create")?;
            Ok(Arc::new(made) as StateArc)
        };
        span.around(Box::pin(work))
    }

    fn encode(&self, state: &StateArc, out: &mut Vec<u8>) -> Result<(), Error> {
        cbor::write_kept(borrowed::<A>(state)?, out)
    }

    fn decode(&self, version: u32, bytes: &[u8]) -> Result<StateArc, Error> {
        let read = |bytes: &[u8]| Ok((cbor::from_slice_strict(bytes)?, None));
        Ok(self.decode_with(version, bytes, read)?.0)
    }

    fn decode_checked(&self, version: u32, bytes: &[u8]) -> Result<(StateArc, Option<UnknownFields>), Error> {
        let read = |bytes: &[u8]| cbor::unknown::read(bytes, A::NAME, self.drops_unknown_fields);
        self.decode_with(version, bytes, read)
    }

    fn drops_unknown_fields(&self) -> bool {
        self.drops_unknown_fields
    }

    fn dropping_unknown_fields(&self) -> Arc<dyn ActorType> {
        Arc::new(Self {
            spec: self.spec.clone(),
            index: self.index.clone(),
            options: self.options.clone(),
            drops_unknown_fields: true,
        })
    }

    fn decode_by_hand(&self, bytes: &[u8]) -> Result<StateArc, Error> {
        if !self.has_state() {
            let message = format!("actors of type {} keep no state", A::NAME);
            return Err(Error::new(group::ACTOR, "state_not_enabled", message));
        }
        let (state, mut kept) = (cbor::decode::<A>("the state", bytes)?, Vec::new());
        cbor::write_kept(&state, &mut kept)?;
        match cbor::skipped::deleted_by(bytes, &kept, cbor::fits::<A>) {
            None => Ok(Arc::new(state)),
            Some(field) => Err(Error::invalid_request(format!(
                "the state has the field `{field}`, which the code of {} does not know: correct its name, or leave it out",
                A::NAME
            ))),
        }
    }

    fn has_state(&self) -> bool {
        size_of::<A>() > 0
    }

    fn replace(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        bytes: Bytes,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        let replaced = self.decode_by_hand(&bytes);
        let replaced = replaced.and_then(|new| turn.record(Effect::Save).map(|()| new));
        Box::pin(ready(match replaced {
            Ok(new) => (new, Ok(Vec::new())),
            Err(error) => (state, Err(error)),
        }))
    }

    fn exclusive(
        &self,
        action: usize,
        mut state: StateArc,
        turn: Arc<Turn>,
        args: Bytes,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        let Some(&Run::Exclusive(run)) = self.spec.runs.get(action) else {
            return Box::pin(ready((state, Err(misuse("not an exclusive action")))));
        };
        let (name, before) = (self.info(action), self.spec.before_response);
        let span = CodeSpan::of(&turn, name);
        let work = async move {
            let ready = parse_args(&turn, name, &args).and_then(|args| Ok((unique::<A>(&mut state)?, args)));
            let result = match ready {
                Ok((actor, args)) => {
                    let result = run(actor, Ctx::new(turn.clone()), args).await;
                    pass(before, actor, &turn, name, result)
                }
                Err(error) => Err(error),
            };
            (state, finish(&turn, name, result))
        };
        span.around(Box::pin(work))
    }

    fn shared(
        &self,
        action: usize,
        state: StateArc,
        turn: Arc<Turn>,
        args: Bytes,
    ) -> BoxFuture<'static, Result<Vec<u8>, Error>> {
        let Some(&Run::Shared(run)) = self.spec.runs.get(action) else {
            return Box::pin(ready(Err(misuse("not a shared action"))));
        };
        let (name, before) = (self.info(action), self.spec.before_response);
        let span = CodeSpan::of(&turn, name);
        let work = async move {
            let args = parse_args(&turn, name, &args)?;
            let actor = borrowed::<A>(&state)?;
            let result = run(actor, Ctx::new(turn.clone()), args).await;
            let result = pass(before, actor, &turn, name, result);
            finish(&turn, name, result)
        };
        span.around(Box::pin(work))
    }

    fn interleaved(
        &self,
        action: usize,
        turn: Arc<Turn>,
        args: Bytes,
    ) -> BoxFuture<'static, Result<Vec<u8>, Error>> {
        let Some(&Run::Interleaved(run)) = self.spec.runs.get(action) else {
            return Box::pin(ready(Err(misuse("not an interleaved action"))));
        };
        let (name, before) = (self.info(action), self.spec.before_response);
        let span = CodeSpan::of(&turn, name);
        let work = async move {
            let args = parse_args(&turn, name, &args)?;
            let mut result = run(Ctx::new(turn.clone()), args).await;
            if before.is_some() && result.is_ok() {
                let inner = turn.clone();
                let look = move |actor: &A| pass(before, actor, &inner, name, result);
                result = Ctx::<A>::new(turn.clone()).read(look).await?;
            }
            finish(&turn, name, result)
        };
        span.around(Box::pin(work))
    }

    fn vars(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
    ) -> Option<BoxFuture<'static, Result<Arc<dyn std::any::Any + Send + Sync>, Error>>> {
        let make = self.spec.vars.clone()?;
        Some(Box::pin(async move {
            make(borrowed::<A>(&state)?, Ctx::new(turn))
                .await
                .map_err(Error::into_definite)
        }))
    }

    fn run(&self, turn: Arc<Turn>) -> Option<BoxFuture<'static, Result<(), Error>>> {
        self.spec.run.map(|run| run(Ctx::new(turn)))
    }

    fn workflows(&self) -> &[crate::Workflow] {
        &self.spec.workflows
    }

    fn has_vars(&self) -> bool {
        self.spec.vars.is_some()
    }

    fn has_run(&self) -> bool {
        self.spec.run.is_some()
    }

    fn state_changed(&self, state: &StateArc, turn: &Arc<Turn>) -> Result<(), Error> {
        let Some(tell) = self.spec.on_state_change else {
            return Ok(());
        };
        tell(borrowed::<A>(state)?, &Ctx::new(turn.clone())).map_err(Error::into_definite)?;
        turn.verdict("on_state_change")
    }

    fn conn_hooks(&self) -> ConnHooks {
        let conns = &self.spec.conns;
        ConnHooks {
            any: conns.before.is_some()
                || conns.state.is_some()
                || conns.connected.is_some()
                || conns.disconnected.is_some(),
            disconnect: conns.disconnected.is_some(),
            websocket: conns.websocket.is_some() || conns.message.is_some(),
            request: conns.request.is_some(),
            can_subscribe: conns.can_subscribe.is_some(),
            can_publish: conns.can_publish.is_some(),
        }
    }

    fn connect(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        seat: ConnSeat,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        self.conn_turn(state, turn, "connecting", |spec, actor, c| {
            Box::pin(connection_hooks::connect(&spec.conns, actor, c, seat))
        })
    }

    fn disconnect(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        self.conn_turn(state, turn, "on_disconnect", |spec, actor, c| {
            Box::pin(connection_hooks::disconnect(&spec.conns, actor, c))
        })
    }

    fn message(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        frame: Frame,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        self.conn_turn(state, turn, "on_message", |spec, actor, c| {
            Box::pin(connection_hooks::message(&spec.conns, actor, c, frame))
        })
    }

    fn request(
        &self,
        state: StateArc,
        turn: Arc<Turn>,
        request: clinch_types::HttpRequest,
        body: Option<crate::Body>,
    ) -> BoxFuture<'static, (StateArc, Result<Vec<u8>, Error>)> {
        self.conn_turn(state, turn, "on_request", |spec, actor, c| {
            Box::pin(raw_http::answer(spec.conns.request, actor, c, request, body))
        })
    }

    fn allows(&self, state: &StateArc, turn: &Arc<Turn>, access: Access<'_>) -> Result<(), Error> {
        connection_hooks::allows(&self.spec.conns, borrowed::<A>(state)?, turn, access)
    }

    fn hook(
        &self,
        hook: Hook,
        mut state: StateArc,
        turn: Arc<Turn>,
    ) -> BoxFuture<'static, (StateArc, Result<(), Error>)> {
        let Some(run) = self.hook_fn(hook) else {
            return Box::pin(ready((state, Ok(()))));
        };
        let span = CodeSpan::of(&turn, hook.name());
        let work = async move {
            let result = match unique::<A>(&mut state) {
                Ok(actor) => run(actor, Ctx::new(turn.clone()))
                    .await
                    .map_err(Error::into_definite),
                Err(error) => Err(error),
            };
            let result = result.and_then(|()| turn.verdict("the hook"));
            (state, result)
        };
        span.around(Box::pin(work))
    }
}
