//! Namespaces that change their regions while these run: a planned switch to the copy, and unpinning.
//!
//! Invariant: at most one is under way, and meanwhile no shard is split and no region added. The regions of the namespace change in one
//! step, so it can be cancelled at any stage. The last one stays for ever, because shards have marks with its step.
//! Not here: deciding that a stage is complete (`clinch`).

use bincode::{Decode, Encode};
use clinch_types::{RegionId, Switch, SwitchStage, WallMs};

use crate::apply::shortened;
use crate::{AccessCommand, ClusterState, Command, Rejected};

/// A change of the switch of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SwitchCommand {
    /// The namespace.
    pub namespace: String,
    /// The step that the sender knows, 0 for none. After any other, nothing happens: the command may be late.
    pub after: u64,
    /// The time. A step is at least this, and so passes those that a recovery of the control group has lost.
    pub now: WallMs,
    /// What to do.
    pub action: SwitchAction,
}

/// See [`SwitchCommand`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum SwitchAction {
    /// Begins a switch to the copy in this region.
    To(RegionId),
    /// Begins to unpin the namespace.
    Unpin,
    /// The present stage is complete.
    Advance,
    /// Ends the switch, and leaves the namespace where it is.
    Cancel,
}

/// The switches in a cluster state.
#[derive(Debug, Clone, Copy)]
pub struct Switches<'a>(pub &'a ClusterState);

impl<'a> Switches<'a> {
    pub(crate) fn all(self) -> impl Iterator<Item = (&'a str, Switch)> {
        self.0
            .switches
            .iter()
            .map(|(name, switch)| (name.as_str(), *switch))
    }

    /// The last switch of a namespace.
    pub fn of(self, namespace: &str) -> Option<Switch> {
        self.0.switches.get(namespace).copied()
    }

    /// The switch that has not ended, with its namespace.
    pub fn under_way(self) -> Option<(&'a str, Switch)> {
        self.all().find(|(_, switch)| switch.is_under_way())
    }

    /// Refuses a command that has to wait for the end of a switch.
    pub(crate) fn check(self, command: &Command) -> Result<(), Rejected> {
        match command {
            Command::BeginSplit { .. } | Command::AddRegion { .. } => self.check_idle(None),
            Command::SetCopy { namespace, .. }
            | Command::Access(AccessCommand::BeginRemoval(namespace, _)) => self.check_idle(Some(namespace)),
            Command::Access(AccessCommand::BeginImport(begin)) => self.check_idle(Some(&begin.namespace)),
            _ => Ok(()),
        }
    }

    fn check_idle(self, only: Option<&str>) -> Result<(), Rejected> {
        match self.under_way() {
            Some((name, _)) if only.is_none_or(|only| only == name) => Err(Rejected::Switch(format!(
                "namespace {name} is changing its regions: try again afterwards, or run `clinch regions switch --cancel --namespace {name}`"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// The region that a new switch takes the namespace from.
    fn source(self, name: &str, to: Option<RegionId>) -> Result<RegionId, Rejected> {
        let state = self.0;
        let refuse = |text| Err(Rejected::Switch(text));
        self.check_idle(None)?;
        if let Some(split) = state.split {
            return refuse(format!(
                "shard {} is being split: try again afterwards",
                split.from
            ));
        }
        if state.imports.get(name).copied().is_some() {
            return refuse(format!(
                "namespace {name} is being imported: try again afterwards"
            ));
        }
        if let Some(lost) = state
            .copies
            .lost_with(name)
            .find(|lost| to.is_none_or(|to| to == *lost))
        {
            let lost = state.name_of(lost);
            return refuse(format!(
                "region {lost} still has old data of {name}: run `clinch regions discard --from {lost} --namespace {name}` first"
            ));
        }
        let from = match to {
            Some(to) => state.homes().copied_from(name, to).ok_or_else(|| {
                let to = state.name_of(to);
                format!(
                    "region {to} has no copy of {name}: `clinch namespaces set {name} --copy {to}` makes one"
                )
            }),
            None if state.copies.to.contains_key(name) && state.living_regions().count() > 2 => Err(format!(
                "with more than two regions, only a pinned namespace can have a copy: run `clinch namespaces set {name} --no-copy` first"
            )),
            None if !state.has_regions() => {
                Err("only one region has shards: run `clinch regions add` first".to_owned())
            }
            None => state
                .pinned_to(name)
                .ok_or_else(|| format!("namespace {name} is not pinned")),
        };
        let from = from.map_err(Rejected::Switch)?;
        state.given_up_text(from).map_or(Ok(from), refuse)
    }
}

impl SwitchCommand {
    pub(crate) fn apply(self, state: &mut ClusterState) -> Result<(), Rejected> {
        let name = &self.namespace;
        if !state.serves_namespace(name) {
            return Err(Rejected::UnknownNamespace {
                name: shortened(name),
            });
        }
        let last = Switches(state).of(name);
        if last.map_or(0, |last| last.step) != self.after {
            return Ok(());
        }
        let step = self.now.0.max(self.after + 1);
        let new = |stage, from, to| Switch {
            id: step,
            step,
            stage,
            from,
            to,
        };
        let next = match (self.action, last) {
            (SwitchAction::To(to), _) => new(
                SwitchStage::Preparing,
                Switches(state).source(name, Some(to))?,
                Some(to),
            ),
            (SwitchAction::Unpin, _) => new(SwitchStage::Granting, Switches(state).source(name, None)?, None),
            (SwitchAction::Advance, Some(last)) => Switch {
                step,
                stage: advance(state, name, last)?,
                ..last
            },
            (SwitchAction::Advance, None) => return Ok(()),
            (SwitchAction::Cancel, Some(last)) => Switch { step, ..ended(last) },
            (SwitchAction::Cancel, None) => new(SwitchStage::Cancelled, state.region, None),
        };
        state.switches.insert(name.clone(), next);
        Ok(())
    }
}

/// Makes the change that ends a stage, and returns the next stage.
fn advance(state: &mut ClusterState, name: &str, switch: Switch) -> Result<SwitchStage, Rejected> {
    Ok(match switch.stage {
        SwitchStage::Preparing => SwitchStage::Closing,
        SwitchStage::Closing => {
            state.take_over(name.to_owned(), switch.from)?;
            SwitchStage::Clearing
        }
        SwitchStage::Clearing => {
            state.set_copy(name.to_owned(), Some(switch.from))?;
            SwitchStage::Done
        }
        SwitchStage::Granting => SwitchStage::Sealing,
        SwitchStage::Sealing => {
            state.regions.homes.remove(name);
            state.copies.forget_namespace(name);
            SwitchStage::Done
        }
        SwitchStage::Done | SwitchStage::Cancelled => switch.stage,
    })
}

fn ended(switch: Switch) -> Switch {
    let stage = if switch.is_under_way() {
        SwitchStage::Cancelled
    } else {
        switch.stage
    };
    Switch {
        step: switch.step + 1,
        stage,
        ..switch
    }
}

/// Cancels the switch under way if it meets the condition.
pub(crate) fn cancel_if(state: &mut ClusterState, condition: impl FnOnce(&str, Switch) -> bool) {
    let found = Switches(state)
        .under_way()
        .map(|(name, switch)| (name.to_owned(), switch));
    if let Some((name, switch)) = found.filter(|(name, switch)| condition(name, *switch)) {
        state.switches.insert(name, ended(switch));
    }
}
