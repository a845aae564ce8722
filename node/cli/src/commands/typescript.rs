//! `typescript`: prints TypeScript types of this program's actors, for JavaScript clients.

use clinch_actor::{Registry, WideIntegers};

use crate::exit::{Outcome, ResultExt as _};
use crate::terminal::print;

/// Write the types of this program's actors for the npm client
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  shop typescript > web/actors.d.ts")]
pub(crate) struct Args {
    /// Write 64-bit and 128-bit integers as `number | bigint`: the client returns a `bigint` from 2^53 on
    #[arg(long)]
    bigint: bool,
}

pub(crate) fn run(args: &Args, registry: &Registry) -> Outcome {
    let wide = if args.bigint {
        WideIntegers::NumberOrBigInt
    } else {
        WideIntegers::Number
    };
    let text = registry
        .typescript_with(wide)
        .map_err(anyhow::Error::new)
        .usage()?;
    print(text.trim_end())
}
