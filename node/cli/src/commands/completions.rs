//! `clinch completions`: prints the script with which a shell completes the commands of this program.

use clap_complete::Shell;

use crate::exit::Outcome;
use crate::program_name;
use crate::terminal::print;

/// Print the completions of this program for a shell
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  source <(clinch completions bash)\n  \
                        clinch completions fish > ~/.config/fish/completions/clinch.fish\n\n\
                        The Debian package installs them for bash, zsh and fish.")]
pub(crate) struct Args {
    /// The shell
    shell: Shell,
}

pub(crate) fn run(args: &Args, mut commands: clap::Command) -> Outcome {
    let name = program_name()?;
    // With a `-` in the name, clap's script for bash completes no subcommand. So only its last lines get the real name.
    let inner = match args.shell {
        Shell::Bash => name.replace('-', "_"),
        _ => name.clone(),
    };
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut commands, &inner, &mut script);
    let script = String::from_utf8_lossy(&script);
    let script = script.replace(&format!("-o default {inner}\n"), &format!("-o default {name}\n"));
    print(script.trim_end())
}
