//! Begins, shows and cancels the switch of a namespace to its copy, and its unpinning.
//!
//! Not here: the rules (`clinch-membership`), what the new home needs (`readiness`), taking it through its stages (`driver`).

mod driver;
mod readiness;

use clinch_gateway::RouteRequest;
use clinch_membership::{ClusterState, Command, SwitchAction, SwitchCommand, Switches};
use clinch_types::{ActorError, SwitchStage};
use serde::Deserialize;

pub(crate) use self::driver::drive;
use super::answering::Answering;
use super::{invalid, region_in};
use crate::api::NodeBackend;
use crate::api::model::SwitchStatus;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wish {
    to: Option<String>,
    #[serde(default)]
    unpin: bool,
}

pub(crate) async fn show(node: &NodeBackend, request: &RouteRequest) -> Result<SwitchStatus, ActorError> {
    let (namespace, state) = (request.placeholder(0, "the namespace")?, node.known_state()?);
    if !state.serves_namespace(&namespace) {
        return Err(invalid(format!(
            "there is no namespace {namespace:?}: `clinch namespaces ls` lists them"
        )));
    }
    let switch = Switches(&state).of(&namespace);
    Ok(SwitchStatus {
        region: state.pinned_to(&namespace).map(|region| state.name_of(region)),
        copy: state
            .copies
            .to
            .get(&namespace)
            .map(|region| state.name_of(*region)),
        stage: switch.map(|switch| name_of(switch.stage).to_owned()),
        step: switch.map_or(0, |switch| switch.step),
        under_way: switch.is_some_and(|switch| switch.is_under_way()),
        namespace,
    })
}

/// Has no effect if the namespace is where it should be, or on its way there.
pub(crate) async fn begin(node: &NodeBackend, request: &RouteRequest) -> Result<SwitchStatus, ActorError> {
    let (namespace, state) = (show(node, request).await?.namespace, node.known_state()?);
    let Wish { to, unpin } = request.json()?;
    if to.is_some() == unpin {
        return Err(invalid(
            r#"give either {"to": REGION} or {"unpin": true}"#.to_owned(),
        ));
    }
    let to = to.map(|name| region_in(&state, &name)).transpose()?;
    request.audit(to.map_or("unpin".to_owned(), |to| format!("to={}", state.name_of(to))));
    let running = Switches(&state)
        .of(&namespace)
        .filter(|switch| switch.is_under_way());
    if running.map_or(state.pinned_to(&namespace), |switch| switch.to) != to {
        let command = checked(
            node,
            &state,
            &namespace,
            to.map_or(SwitchAction::Unpin, SwitchAction::To),
        )?;
        let answering = Answering::ask(&node.control, &state).await;
        let homes = state.homes();
        let is_needed =
            |region: &_| to.is_none_or(|to| to == *region || homes.has_copy(&namespace, *region, to));
        let problem = homes
            .living()
            .filter(is_needed)
            .find_map(|region| answering.problem_of(region));
        if let Some(problem) = problem.or(answering.no_majority) {
            return Err(invalid(format!(
                "nothing was changed: {problem}. Start those nodes. For a region that is lost, see `clinch regions promote`"
            )));
        }
        if let Some(to) = to {
            readiness::check(node, &state, &namespace, to).await?;
        }
        node.record(command).await?;
    }
    show(node, request).await
}

pub(crate) async fn cancel(node: &NodeBackend, request: &RouteRequest) -> Result<SwitchStatus, ActorError> {
    let (namespace, state) = (show(node, request).await?.namespace, node.known_state()?);
    node.record(checked(node, &state, &namespace, SwitchAction::Cancel)?)
        .await?;
    show(node, request).await
}

/// The command for an action, unless this state refuses it.
fn checked(
    node: &NodeBackend,
    state: &ClusterState,
    namespace: &str,
    action: SwitchAction,
) -> Result<Command, ActorError> {
    let after = Switches(state).of(namespace).map_or(0, |switch| switch.step);
    let command = command(node, namespace, after, action);
    state
        .apply(command.clone())
        .map_err(|why| invalid(why.to_string()))?;
    Ok(command)
}

fn command(node: &NodeBackend, namespace: &str, after: u64, action: SwitchAction) -> Command {
    Command::Switch(SwitchCommand {
        namespace: namespace.to_owned(),
        after,
        now: node.clock.wall(),
        action,
    })
}

pub(crate) fn name_of(stage: SwitchStage) -> &'static str {
    match stage {
        SwitchStage::Preparing => "preparing",
        SwitchStage::Closing => "closing",
        SwitchStage::Clearing => "clearing",
        SwitchStage::Granting => "granting",
        SwitchStage::Sealing => "sealing",
        SwitchStage::Done => "done",
        SwitchStage::Cancelled => "cancelled",
    }
}
