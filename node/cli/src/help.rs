//! The groups of commands in `--help`. clap has only one heading for all subcommands.

use clap::Command;

const GROUPS: [(&str, &str); 6] = [
    ("Develop", "new dev up typescript openapi completions"),
    ("Deploy", "init setup start runner config cert reload doctor"),
    (
        "Actors",
        "actors views workflows sends namespaces runners pools import",
    ),
    ("Cluster", "status nodes shards regions tokens set verify"),
    ("Backups", "backup restore resume"),
    ("Test", "test bench faults demo"),
];

/// The program, with the groups in its help.
pub(crate) fn grouped(program: Command) -> Command {
    let (header, literal) = (
        program.get_styles().get_header(),
        program.get_styles().get_literal(),
    );
    let shown = || program.get_subcommands().filter(|command| !command.is_hide_set());
    let (mut text, mut count) = ("{about}\n\n{usage-heading} {usage}\n".to_owned(), 0);
    for (title, names) in GROUPS {
        text += &format!("\n{header}{title}:{header:#}\n");
        for command in names
            .split(' ')
            .filter_map(|name| shown().find(|command| command.get_name() == name))
        {
            let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
            text += &format!("  {literal}{name:<11}{literal:#}  {about}\n");
            count += 1;
        }
    }
    debug_assert_eq!(count, shown().count(), "a command is in no group");
    text += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(text)
}
