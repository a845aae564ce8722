//! Who may use the cluster: its tokens, its revoked clients and its removed namespaces.
//!
//! Invariant: the first token closes the cluster, and no command opens it again. [`Access`] names no node, no version and no cluster id,
//! so a restore can copy it into another cluster.
//! Not here: checking a token, and deleting records (`clinch`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{Version, WallMs};

use crate::apply::{check_name, shortened};
use crate::backup::BackupSetting;
use crate::command::Rejected;
use crate::imports::BeginImport;
use crate::limits;
use crate::state::{ClusterState, DEFAULT_NAMESPACE};

/// How long an expired token is listed at least, unless its place is needed.
const EXPIRED_KEPT: Duration = Duration::from_secs(30 * 24 * 3600);

/// What decides about access to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Access {
    /// Whether the cluster has ever had a token. Its gateways then stay closed.
    pub is_closed: bool,
    /// The tokens of users, by id.
    pub tokens: BTreeMap<String, AccessToken>,
    /// The names of client certificates that no node accepts.
    pub revoked_clients: BTreeSet<String>,
    /// The namespaces that are being removed, or were removed and not created again.
    pub removed: BTreeMap<String, Removal>,
}

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AccessToken {
    /// What it allows.
    pub kind: AccessKind,
    /// The only namespace that it is valid for; `None` means all.
    pub namespace: Option<String>,
    /// SHA-256 of its secret.
    pub hash: [u8; 32],
    /// When it was created.
    pub created: WallMs,
    /// From when on it is refused; `None` means never.
    pub expires: Option<WallMs>,
    /// What its creator has written about it.
    pub note: String,
}

impl AccessToken {
    /// Whether it has expired at this time.
    pub fn has_expired(&self, now: WallMs) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }

    /// Whether it may administer the cluster.
    pub fn administers(&self) -> bool {
        self.kind == AccessKind::Admin && self.namespace.is_none()
    }
}

/// What a token allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum AccessKind {
    /// Calls to actors.
    Publishable,
    /// Also listing and destroying actors.
    Secret,
    /// Also connecting as a runner.
    Runner,
    /// Everything.
    Admin,
    /// Reading the metrics, and nothing else.
    Metrics,
}

impl AccessKind {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::Publishable,
        Self::Secret,
        Self::Runner,
        Self::Admin,
        Self::Metrics,
    ];

    /// Its name in commands and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Publishable => "publishable",
            Self::Secret => "secret",
            Self::Runner => "runner",
            Self::Admin => "admin",
            Self::Metrics => "metrics",
        }
    }
}

/// How far the removal of a namespace is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Removal {
    /// When it began. This tells it from other removals of the same name.
    pub since: WallMs,
    /// Whether all records are deleted.
    pub is_done: bool,
}

impl Access {
    /// The ids of the tokens that may create others. `None` while the cluster is open.
    pub fn administrators(&self) -> Option<BTreeSet<String>> {
        let admins = self.tokens.iter().filter(|(_, token)| token.administers());
        self.is_closed.then(|| admins.map(|(id, _)| id.clone()).collect())
    }
}

/// A change of [`Access`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum AccessCommand {
    /// Adds a token with this id, and closes the cluster. The last field is [`Access::administrators`] as the gateway knew them when it
    /// allowed the request. A node that has missed a revocation must not turn the revoked token into a new one.
    CreateToken(String, AccessToken, Option<BTreeSet<String>>),
    /// Deletes the token with this id.
    RevokeToken(String),
    /// Makes the nodes refuse the client certificates with this name.
    RevokeClient(String),
    /// Makes the nodes accept them again.
    AdmitClient(String),
    /// Makes gateways and owners refuse a namespace from this time on.
    BeginRemoval(String, WallMs),
    /// No shard has records of the namespace whose removal began at this time: deletes it and its tokens.
    EndRemoval(String, WallMs),
    /// Limits the size of a namespace to so many bytes, or removes its limit.
    LimitNamespace(String, Option<u64>),
    /// Sets the backups that the cluster takes itself, or turns them off.
    SetBackup(Option<BackupSetting>),
    /// Records why the backups to this target fail, or that they work again.
    NoteBackupFailure(String, Option<String>),
    /// Sets the secret that signs scoped tokens, unless there is one.
    MakeScopedSecret([u8; 32]),
    /// Deletes that secret, and so revokes all scoped tokens.
    RevokeScoped,
    /// Closes a namespace for its import.
    BeginImport(BeginImport),
    /// Opens the namespace whose import has this version.
    EndImport(String, Version),
}

/// The secret from which inspector tokens are derived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InspectorSecret {
    /// Random bytes.
    pub secret: [u8; 32],
    /// When it was requested.
    pub created: WallMs,
}

impl ClusterState {
    /// Whether the records of a namespace are being deleted.
    pub fn is_removing_namespace(&self) -> bool {
        self.removing().next().is_some()
    }

    /// The namespaces whose records are being deleted, each with the beginning of its removal.
    pub fn removing(&self) -> impl Iterator<Item = (&String, WallMs)> {
        let begun = self.access.removed.iter().filter(|(_, removal)| !removal.is_done);
        begun.map(|(name, removal)| (name, removal.since))
    }

    /// Whether a namespace exists, and is not being removed.
    pub fn serves_namespace(&self, name: &str) -> bool {
        self.namespaces.contains_key(name) && !self.access.removed.contains_key(name)
    }

    /// Refuses a namespace that is being removed.
    pub(crate) fn check_not_removing(&self, name: &str) -> Result<(), Rejected> {
        match self.access.removed.get(name) {
            Some(removal) if !removal.is_done => Err(Rejected::BeingRemoved {
                name: name.to_owned(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn change_access(&mut self, command: AccessCommand) -> Result<(), Rejected> {
        match command {
            AccessCommand::CreateToken(id, token, known) => {
                let is_outdated = match (known, self.access.administrators()) {
                    (Some(known), Some(now)) => !known.is_subset(&now),
                    (None, Some(_)) => true,
                    (_, None) => false,
                };
                if is_outdated && !self.access.tokens.contains_key(&id) {
                    return Err(Rejected::TokensHaveChanged);
                }
                self.create_token(id, token)?;
            }
            AccessCommand::RevokeToken(id) => drop(self.access.tokens.remove(&id)),
            AccessCommand::RevokeClient(name) => {
                check_name("client name", &name, limits::CLIENT_NAME_MAX)?;
                self.access.revoked_clients.insert(name);
                check_count(
                    "revoked clients",
                    self.access.revoked_clients.len(),
                    limits::REVOKED_CLIENTS_MAX,
                )?;
            }
            AccessCommand::AdmitClient(name) => drop(self.access.revoked_clients.remove(&name)),
            AccessCommand::BeginRemoval(name, since) => {
                self.namespace_limits.remove(&name);
                self.end_import(&name, None);
                self.begin_removal(name, since)?;
            }
            AccessCommand::LimitNamespace(name, Some(bytes)) => self.limit_namespace(name, bytes)?,
            AccessCommand::LimitNamespace(name, None) => _ = self.namespace_limits.remove(&name),
            AccessCommand::SetBackup(setting) => self.set_backup(setting)?,
            AccessCommand::NoteBackupFailure(target, failure) => self.note_backup_failure(&target, failure),
            AccessCommand::MakeScopedSecret(secret) => _ = self.scoped_secret.get_or_insert(secret),
            AccessCommand::RevokeScoped => self.scoped_secret = None,
            AccessCommand::BeginImport(begin) => self.begin_import(begin)?,
            AccessCommand::EndImport(name, version) => self.end_import(&name, Some(version)),
            AccessCommand::EndRemoval(name, since) => self.end_removal(&name, since),
        }
        Ok(())
    }

    fn limit_namespace(&mut self, name: String, bytes: u64) -> Result<(), Rejected> {
        if !self.serves_namespace(&name) {
            let name = shortened(&name);
            return Err(Rejected::UnknownNamespace { name });
        }
        self.namespace_limits.insert(name, bytes);
        let count = self.namespace_limits.len();
        check_count("namespaces with a limit", count, limits::LIMITED_NAMESPACES_MAX)
    }

    fn create_token(&mut self, id: String, token: AccessToken) -> Result<(), Rejected> {
        check_name("token id", &id, limits::TOKEN_ID_MAX)?;
        if token.note.len() > limits::TOKEN_NOTE_MAX {
            return Err(Rejected::TooLong {
                what: "the note",
                len: token.note.len(),
                max: limits::TOKEN_NOTE_MAX,
            });
        }
        if let Some(name) = &token.namespace {
            self.check_not_removing(name)?;
            if !self.namespaces.contains_key(name) {
                let name = shortened(name);
                return Err(Rejected::UnknownNamespace { name });
            }
        }
        let tokens = &mut self.access.tokens;
        if !tokens.contains_key(&id) {
            let is_full = tokens.len() >= limits::TOKENS_MAX;
            let old = if is_full {
                token.created
            } else {
                token.created.before(EXPIRED_KEPT)
            };
            tokens.retain(|_, other| !other.has_expired(old));
            tokens.insert(id, token);
        }
        self.access.is_closed = true;
        check_count("tokens", self.access.tokens.len(), limits::TOKENS_MAX)
    }

    fn begin_removal(&mut self, name: String, since: WallMs) -> Result<(), Rejected> {
        if self.access.removed.contains_key(&name) {
            return Ok(());
        }
        if !self.namespaces.contains_key(&name) {
            let name = shortened(&name);
            return Err(Rejected::UnknownNamespace { name });
        }
        if let Some(reason) = self.why_it_stays(&name) {
            return Err(Rejected::CannotRemove { name, reason });
        }
        let removed = &mut self.access.removed;
        if removed.len() >= limits::REMOVED_NAMESPACES_MAX {
            let done = removed.iter().filter(|(_, removal)| removal.is_done);
            if let Some(oldest) = done
                .min_by_key(|(_, removal)| removal.since)
                .map(|(name, _)| name.clone())
            {
                removed.remove(&oldest);
            }
        }
        removed.insert(
            name,
            Removal {
                since,
                is_done: false,
            },
        );
        Ok(())
    }

    /// Why a namespace cannot be removed, with the remedy.
    pub fn why_it_stays(&self, name: &str) -> Option<String> {
        if name == DEFAULT_NAMESPACE {
            return Some("every cluster has it".to_owned());
        }
        if self.copies.to.contains_key(name) {
            return Some(format!(
                "it has a copy, which `clinch namespaces set {name} --no-copy` drops"
            ));
        }
        let region = self.name_of(self.copies.lost_with(name).next()?);
        Some(format!(
            "the lost region {region} has old data of it, which `clinch regions discard --from {region} --namespace {name}` deletes"
        ))
    }

    fn end_removal(&mut self, name: &str, since: WallMs) {
        let Some(removal) = self
            .access
            .removed
            .get_mut(name)
            .filter(|removal| removal.since == since)
        else {
            return;
        };
        removal.is_done = true;
        let is_other = |namespace: &Option<String>| namespace.as_deref() != Some(name);
        self.access.tokens.retain(|_, token| is_other(&token.namespace));
        self.namespaces.remove(name);
        self.regions.homes.remove(name);
        self.copies.forget_namespace(name);
    }

    pub(crate) fn check_access(&self) -> Result<(), String> {
        if !self.access.is_closed && !self.access.tokens.is_empty() {
            return Err("the cluster has tokens, and is open".to_owned());
        }
        let mut limited = self
            .access
            .tokens
            .values()
            .filter_map(|token| token.namespace.as_ref());
        if let Some(name) = limited.find(|name| !self.namespaces.contains_key(*name)) {
            return Err(format!("a token is for namespace {name:?}, which does not exist"));
        }
        let mut removed = self.access.removed.iter();
        match removed.find(|(name, removal)| removal.is_done == self.namespaces.contains_key(*name)) {
            Some((name, removal)) => Err(format!(
                "the list of namespaces contradicts {removal:?} of {name:?}"
            )),
            None => Ok(()),
        }
    }
}

fn check_count(what: &'static str, count: usize, max: usize) -> Result<(), Rejected> {
    if count > max {
        Err(Rejected::Full { what, max })
    } else {
        Ok(())
    }
}
