//! The routes that show, set and turn off the automatic backups.

use std::num::NonZeroU32;

use clinch_gateway::RouteRequest;
use clinch_membership::{AccessCommand, BackupSetting, ClusterState, Command};
use clinch_types::{ActorError, text};
use serde::Deserialize;

use super::automatic::KEEP_S;
use crate::api::model::AutomaticBackup;
use crate::api::{NodeBackend, invalid};

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct NewSetting {
    target: String,
    every_s: Option<NonZeroU32>,
    keep_s: Option<NonZeroU32>,
}

/// `None` if the backups are off.
pub(crate) fn seen(node: &NodeBackend, state: &ClusterState) -> Option<AutomaticBackup> {
    let BackupSetting {
        target,
        every_s,
        keep_s,
    } = node.automatic_backups.setting(state)?;
    Some(AutomaticBackup {
        target,
        every_s,
        keep_s,
        node: node.control.leader(),
        last_cut: state.last_backup,
        failure: state.backup_failure.as_deref().map(str::to_owned),
    })
}

type Answer = Result<Option<AutomaticBackup>, ActorError>;

pub(crate) async fn show(node: &NodeBackend, _: &RouteRequest) -> Answer {
    Ok(seen(node, &*node.recent_state()?))
}

pub(crate) async fn set(node: &NodeBackend, request: &RouteRequest) -> Answer {
    let new = request.json::<NewSetting>()?;
    let (target, seconds) = (text::setting(&new.target).to_owned(), |given: NonZeroU32| {
        u64::from(given.get())
    });
    node.automatic_backups
        .open(&target)
        .map_err(|why| invalid(format!("node {}: {why}", node.node)))?;
    request.audit(format!("target={target:?}"));
    change(
        node,
        Some(BackupSetting {
            target,
            every_s: new.every_s.map(seconds),
            keep_s: new.keep_s.map_or(KEEP_S, seconds),
        }),
    )
    .await
}

pub(crate) async fn remove(node: &NodeBackend, _: &RouteRequest) -> Answer {
    change(node, None).await
}

async fn change(node: &NodeBackend, setting: Option<BackupSetting>) -> Answer {
    let command = Command::Access(AccessCommand::SetBackup(setting.clone()));
    node.enforce(command, |state| {
        state.backup_setting.clone().as_ref() == Some(&setting)
    })
    .await?;
    Ok(seen(node, &*node.recent_state()?))
}
