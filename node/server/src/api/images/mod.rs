//! Passes the steps of exports and imports to the owners, forks small actors, and pauses actors.
//!
//! Invariant: this node keeps nothing between two requests.

mod namespace;
mod regions;
pub(super) mod runs;

use std::io::{Read, Seek};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clinch_client::RoutedCall;
use clinch_gateway::{Backend as _, RouteRequest};
use clinch_runner::{DatabaseFile, HostedActor};
use clinch_shard::images::{Name, Plan, Present, Reply, Step};
use clinch_types::{
    ActorError, ActorInfo, CallError, CallOp, CreateSpec, Key, Target, code, codec, group, hosted,
};
use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{NodeBackend, invalid};
use crate::images::database::Database;
use crate::images::edit::blocking;
use crate::images::export::{self, Wanted};
use crate::images::file::Copies;
use crate::images::import::{Image, Options};
use crate::images::session::Session;
use crate::images::{Owners, Request, malformed, scratch};

/// Timeout of a step.
const STEP_MAX: Duration = Duration::from_secs(20);
/// How long a runner may take to accept that its actor is to sleep.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// The largest actor that the route forks. It is in the memory of this node meanwhile.
const FORK_MAX: usize = 8 << 20;

/// The answer to a message of a command.
pub(super) async fn answer(node: &NodeBackend, http: &RouteRequest) -> Result<Bytes, ActorError> {
    let request = codec::decode::<Request>(http.bytes())
        .ok()
        .filter(|request| request.path() == http.path());
    let request = request.ok_or_else(|| {
        invalid(
            "this route takes only the messages of `clinch actors`, of the release that the nodes run".into(),
        )
    })?;
    match &request {
        Request::Actor { name, .. } => http.audit(format!("actor={name}")),
        Request::Close(closing) | Request::Stop(closing) | Request::Advance(closing, _) => {
            http.audit(format!("closed={}", closing.namespace))
        }
        Request::Open(namespace, _) => http.audit(format!("opened={namespace}")),
        Request::Fill(..) | Request::Shards(_) | Request::InShard(..) => {}
        Request::Bundle(steps) => return answer_bundle(node, steps).await,
    }
    let reply = codec::encode(&node.send(&request).await?);
    Ok(reply.map_err(|error| invalid(error.to_string()))?.into())
}

async fn answer_bundle(node: &NodeBackend, steps: &[(Name, u128, Step)]) -> Result<Bytes, ActorError> {
    let mut requests = Vec::new();
    for (name, ticket, step) in steps {
        requests.push(Request::Actor {
            name: name.clone(),
            ticket: *ticket,
            step: step.clone(),
        });
    }
    if requests.iter().any(Request::is_audited) {
        return Err(invalid(
            "the first step of an export or import needs a request of its own".into(),
        ));
    }
    let mut answers = Vec::new();
    for request in &requests {
        answers.push(node.send(request));
    }
    let answers = codec::encode(&futures_util::future::join_all(answers).await);
    Ok(answers.map_err(|error| invalid(error.to_string()))?.into())
}

impl Owners for NodeBackend {
    fn send<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply, ActorError>> {
        Box::pin(async { pass_on(self, request).await.map_err(CallError::into_actor_error) })
    }

    fn draw_ticket(&self) -> u128 {
        self.rng.u128()
    }

    fn patience(&self) -> Duration {
        STEP_MAX
    }
}

async fn pass_on(node: &NodeBackend, request: &Request) -> Result<Reply, CallError> {
    node.until_formed(STEP_MAX).await?;
    match request {
        Request::Actor { name, ticket, step } => ask_owner(node, name, *ticket, step).await,
        Request::Bundle(_) => Err(invalid("a bundle has no single reply".into()).into()),
        Request::Close(closing) => namespace::close(node, closing).await,
        Request::Stop(closing) => namespace::replace(node, closing, None).await,
        Request::Advance(closing, after) => namespace::replace(node, closing, Some(*after)).await,
        Request::Shards(name) => namespace::shards(node, name),
        Request::InShard(shard, step) => namespace::in_shard(node, *shard, step).await,
        Request::Fill(slot, step) => namespace::fill(node, *slot, step).await,
        Request::Open(name, version) => namespace::open(node, name, *version).await,
    }
}

async fn ask_owner(node: &NodeBackend, name: &Name, ticket: u128, step: &Step) -> Result<Reply, CallError> {
    let Name {
        namespace,
        actor_type,
        key,
    } = name;
    if !node.namespace_exists(namespace) {
        let message =
            format!("the cluster has no namespace {namespace:?}: `clinch namespaces create` makes it");
        return Err(ActorError::new(group::NAMESPACE, code::NOT_FOUND, message).into());
    }
    // A key without an actor gets the region of the id, to which calls by id go. Later steps must leave it there.
    let create = match step {
        Step::Check(plan) | Step::Begin(plan) if plan.present != Present::Edit => {
            let (born, homes) = (plan.keeps.map(|(id, _)| id.region()), node.router.maps().1);
            let region = born.filter(|born| homes.has_shards_in(*born) && !homes.is_given_up(*born));
            Some(CreateSpec { input: None, region })
        }
        _ => None,
    };
    let target = Target::Key {
        namespace: namespace.clone(),
        name: actor_type.clone(),
        key: key.clone(),
        create,
    };
    let request = codec::encode(&(ticket, step)).map_err(malformed)?;
    let call = RoutedCall {
        timeout: Some(STEP_MAX),
        ..RoutedCall::new(target, CallOp::Image { request })
    };
    let reply = codec::decode(&Box::pin(node.router.call(call)).await?.output).map_err(malformed)?;
    if reply == Reply::Runs {
        let actor = HostedActor::by_key(namespace, hosted::shown_name(actor_type), key.clone(), None);
        // The owner goes on without a runner that does not answer. The fence keeps that out.
        drop(tokio::time::timeout(SLEEP_MAX, Box::pin(node.runners.sleep(&actor))).await);
    }
    Ok(reply)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fork {
    key: String,
    #[serde(default)]
    run_pending_work: bool,
}

pub(super) async fn fork(
    node: &NodeBackend,
    request: &RouteRequest,
    actor: ActorInfo,
) -> Result<Value, ActorError> {
    let asked: Fork = request.json()?;
    let forked = async {
        let options = Options {
            fork_as: Some(Key::parse(&asked.key)?),
            replaces: false,
            pauses: false,
        };
        let name = Name {
            namespace: actor.namespace,
            actor_type: actor.name,
            key: actor.key,
        };
        let (mut file, mut done) = (scratch(), Vec::new());
        export::live(node, &[Wanted::exactly(name)], FORK_MAX, &mut file).await?;
        let mut image = Image::open(file)?;
        let found = image.actors.first().filter(|found| found.identity.id == actor.id);
        let found =
            found.context("the actor was destroyed or replaced meanwhile, or its state is damaged")?;
        let (mut work, sends) = (found.pending_work().join(", "), found.sends);
        let may_have_rows = found.identity.name.is_hosted() && found.kv_bytes > 0;
        if may_have_rows && work.is_empty() && !asked.run_pending_work {
            let count = move || work_in_database(&mut image.file).map(|found| (image, found));
            (image, work) = blocking(count)
                .await
                .context("the pending work of the actor cannot be read: set run_pending_work to fork it with any that it has")?;
        }
        ensure!(
            work.is_empty() || asked.run_pending_work,
            "the fork would also run the pending work of the actor ({work}): set run_pending_work to allow that"
        );
        image.import(node, &options, None, &mut done).await?;
        let (name, id) = &done[0];
        request.audit(format!("fork={id}"));
        Ok(json!({ "actor_id": id, "key": name.key.escaped(), "dropped_sends": sends }))
    };
    forked.await.map_err(answerable)
}

/// The work that RivetKit has stored for the TypeScript actor in an image. Empty if there is none.
fn work_in_database(image: impl Read + Seek) -> anyhow::Result<String> {
    let (_, copy) = Copies::new(image)?.actor()?.context("its image is empty")?;
    let database = Database::of(&copy)?;
    Ok(match DatabaseFile(database.path()).work()?.len() {
        0 => String::new(),
        count => format!("schedules, messages and workflows: {count}"),
    })
}

fn answerable(error: anyhow::Error) -> ActorError {
    error
        .downcast()
        .unwrap_or_else(|other| invalid(format!("{other:#}")))
}

/// Pauses an actor. A TypeScript actor first leaves its runner, as for an import.
pub(super) async fn pause(node: &NodeBackend, actor: ActorInfo) -> Result<Value, ActorError> {
    let name = Name {
        namespace: actor.namespace,
        actor_type: actor.name,
        key: actor.key,
    };
    if name.is_hosted() {
        let session = Session::new(node, &name);
        let paused = async {
            session
                .ask(Step::Begin(Plan {
                    keeps: None,
                    code: 0,
                    present: Present::Edit,
                }))
                .await?;
            let (hold, ()) = session.hold(async { Ok(()) }).await?;
            ensure!(
                session.ask(Step::PauseHeld(hold)).await? == Reply::Ready,
                "{name} is not paused, because its owner has changed: try again"
            );
            Ok(())
        }
        .await;
        session.cancel().await;
        paused.map_err(answerable)?;
    } else {
        let call = RoutedCall {
            timeout: Some(STEP_MAX),
            ..RoutedCall::new(Target::Id(actor.id), CallOp::Pause { on: true })
        };
        Box::pin(node.router.call(call))
            .await
            .map_err(CallError::into_actor_error)?;
    }
    Ok(json!({ "actor_id": actor.id, "paused": true }))
}
