//! How the program `clinch` adds its commands `bench`, `faults` and `import`, and what they use of this crate. It is no stable interface.
//!
//! These commands are not in the library, so that programs that link Clinch do not compile them.

use clap::{ArgMatches, Command, CommandFactory as _};
use futures_util::future::LocalBoxFuture;

pub use super::exit::{Failure, Kind, Outcome, ResultExt};
pub use super::local::ports::free_port;
pub use super::local::process::Process;
pub use super::local::ready::tail;
pub use super::local::reservation::PortReservation;
pub use super::remote::{Aim, Remote, base_in};
pub use super::terminal::{Progress, grouped, print, say, table};
pub use clinch_server::internal::file::{FAULTS_CONFIG, setting, settings};
pub use clinch_server::internal::input;
pub use clinch_server::internal::open_files::raise as raise_open_files;
pub use clinch_server::internal::signals::asked_to_end;
pub use clinch_server::internal::usage::Usage;

/// The parsers of durations.
pub mod duration {
    pub use crate::duration::{count, whole, within};
}

/// Further commands of a program.
#[derive(Clone, Copy)]
pub struct Extension {
    /// Adds them to the others.
    pub add: fn(Command) -> Command,
    /// Runs the one in these arguments.
    pub run: fn(&ArgMatches) -> LocalBoxFuture<'_, Outcome>,
}

impl Extension {
    /// That of other programs, which only says where the commands are.
    pub(super) const HINTS: Self = Self {
        add: |all| {
            let rest = clap::Arg::new("rest").num_args(0..).allow_hyphen_values(true);
            all.subcommands(
                ["bench", "faults", "import"]
                    .map(|name| Command::new(name).hide(true).disable_help_flag(true).arg(&rest)),
            )
        },
        run: |_| {
            Box::pin(async {
                Err(Failure::usage(format!(
                    "only the program `clinch` has this command: run `clinch import`, `clinch bench`, or `clinch faults --program {}`",
                    std::env::current_exe()?.display()
                )))
            })
        },
    };

    /// Runs the program with the example actors.
    pub fn main(self) -> std::process::ExitCode {
        super::main_of(super::App::new(super::actors::registry()), self)
    }

    pub(super) fn commands(self) -> Command {
        let own = super::Cli::command();
        // The doc comment of added commands would replace it.
        let about = own.get_about().cloned().unwrap_or_default();
        super::help::grouped((self.add)(own).about(about))
    }
}
