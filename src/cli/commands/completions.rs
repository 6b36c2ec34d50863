//! `meshstore completions`: prints the completion script for a shell.

use crate::{failure::Failure, input::grammar, output::Output};

pub(crate) fn run(shell: clap_complete::Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut grammar::command(), "meshstore", &mut script);
    Output::new(false).raw(&script)
}
