//! Workflows: async functions whose operations are recorded in the actor's KV store, so that a run continues after any failure.
//!
//! After each wake the function starts from its beginning, and recorded operations return at once (`replay`). Then the `driver`
//! commits what further operations ask for, each in an ordinary turn.
//! Invariant: nothing new starts before the replay has asked for every record.
//! Not here: waking actors, and the mark by which the next owner wakes one (`clinch-shard`).

pub(crate) mod answers;
mod branches;
pub(crate) mod call_keys;
pub(crate) mod control;
mod deadline;
mod driver;
pub(crate) mod entries;
pub(crate) mod flow;
pub(crate) mod handle;
mod ids;
mod keys;
mod operations;
mod records;
pub(crate) mod replay;
mod resume;
mod run;
pub(crate) mod runs;
pub(crate) mod view;

use std::sync::Arc;

use self::run::Run;
use crate::{Args, BoxFuture, Error, Flow};

/// The error group of workflows.
const GROUP: &str = "workflow";

/// The KV keys of all workflows of an actor begin with these bytes.
pub const WORKFLOW_KEYS: [u8; 2] = [crate::context::kv::RESERVED, b'w'];

/// Whether this is the name of an action through which handles and schedules reach workflows. Clients of the gateway cannot call these.
pub fn is_workflow_action(name: &str) -> bool {
    [control::COMMAND, control::RESULT, control::RUNS].contains(&name)
}

/// A running workflow function. Its output is the encoded result.
type Function = BoxFuture<'static, Result<Vec<u8>, Error>>;

/// Decodes the arguments of a workflow and calls its function.
pub type WorkflowFn<A> = fn(Flow<A>, Args) -> Result<BoxFuture<'static, Result<Vec<u8>, Error>>, Error>;

/// [`WorkflowFn`] without the type of the actor.
type Begin = dyn Fn(Arc<Run>, Args) -> Result<Function, Error> + Send + Sync;

/// One workflow of an actor type, for its run without an id or for one with an id.
#[derive(Clone)]
pub struct Workflow {
    name: &'static str,
    /// The name under which the run is stored (`ids`).
    run: Arc<str>,
    version: u32,
    begin: Arc<Begin>,
}

impl Workflow {
    pub(crate) fn new<A: 'static>(name: &'static str, version: u32, begin: WorkflowFn<A>) -> Self {
        Self {
            name,
            run: name.into(),
            version,
            begin: Arc::new(move |run, args| begin(Flow::new(run), args)),
        }
    }
}
