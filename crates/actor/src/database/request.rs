//! What an operator asks of the database of an actor: the request of [`CallOp::Sql`](clinch_types::CallOp::Sql).

use serde::Deserialize;

use super::{ExportStep, Schema};
use crate::{ActionKind, Any, Error, Turn};

/// A request of an operator. It runs as a turn.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SqlRequest {
    /// Statements that only read.
    Query(SqlStatement),
    /// Statements that may write.
    Execute(SqlStatement),
    /// A step of an export.
    Export(ExportStep),
}

/// Statements of an operator.
#[derive(Debug, Clone, Deserialize)]
pub struct SqlStatement {
    /// Their text.
    pub sql: String,
    /// Parameters by position.
    pub args: Option<Any>,
    /// Parameters by name.
    pub properties: Option<Any>,
}

impl SqlRequest {
    /// How its turn runs.
    pub fn kind(&self) -> ActionKind {
        match self {
            Self::Execute(_) => ActionKind::Exclusive,
            Self::Query(_) | Self::Export(_) => ActionKind::Shared,
        }
    }

    /// Runs the request. Returns the answer as CBOR.
    ///
    /// # Errors
    /// Those of the statements, or of the store.
    pub fn run(&self, schema: &dyn Schema, turn: &Turn) -> Result<Vec<u8>, Error> {
        match self {
            Self::Query(statement) | Self::Execute(statement) => schema.operate(turn, statement),
            Self::Export(step) => step.run(turn),
        }
    }
}
