//! Starts a user's command so that it does not outlive this process. The hidden `follow` subcommand arranges to be
//! killed when its parent exits, and then execs the user's command.

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::process::CommandExt,
    process::Command,
};

use clap::Args;
use meshstore_platform::os;

use crate::failure::Failure;

/// Builds a command that is killed when the thread that spawns it exits.
pub(crate) fn command(words: &[impl AsRef<OsStr>]) -> io::Result<Command> {
    let mut command = Command::new(os::running_program()?);
    command.arg(FOLLOW).arg(std::process::id().to_string()).arg("--").args(words);
    Ok(command)
}

/// The hidden command that runs [`Follow`].
const FOLLOW: &str = "follow";

/// Replaces itself with a command that is killed when the parent process ends.
#[derive(Args, Debug)]
pub(crate) struct Follow {
    parent: u32,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl Follow {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Some((program, arguments)) = self.command.split_first() else {
            return Err(Failure::usage("COMMAND is missing"));
        };
        os::die_with_parent()
            .map_err(|error| Failure::Failed(format!("cannot follow process {}: {error}", self.parent)))?;
        // The parent may have exited before `die_with_parent` took effect.
        let parent = rustix::process::getppid().map(|parent| parent.as_raw_nonzero().get());
        if parent.and_then(|parent| u32::try_from(parent).ok()) != Some(self.parent) {
            return Err(Failure::Failed("meshstore has ended before the command began".into()));
        }
        let error = Command::new(program).args(arguments).exec();
        Err(Failure::usage(format!("cannot run {}: {error}", program.display())))
    }
}
