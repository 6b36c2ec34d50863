//! Handles `-` as a file name: it always means standard input or standard output, never a file or directory named `-`.
//!
//! Values and the files that hold them are read by `mod.rs`. This module handles the rest: keys, certificates,
//! `cluster.toml`, and the check that refuses `-` where it cannot be a pipe.

use std::{path::Path, sync::OnceLock};

use clap::{Arg, ArgMatches, Command, error::ErrorKind};
use meshstore_api::model::{settings_file, text_file};

use super::grammar::{self, argument_name, has_value_name};
use crate::{failure::Failure, input};

/// The name of standard input in messages.
pub(crate) const STANDARD_INPUT: &str = "standard input";

/// Whether an argument stands for standard input or output.
pub(crate) fn is_dash(path: impl AsRef<Path>) -> bool {
    path.as_ref().as_os_str() == "-"
}

/// All of standard input, as keys, certificates or a configuration. It is cached, since a command may read its settings repeatedly.
pub(crate) fn settings() -> Result<Vec<u8>, Failure> {
    static CACHE: OnceLock<Vec<u8>> = OnceLock::new();
    if let Some(content) = CACHE.get() {
        return Ok(content.clone());
    }
    let content = input::file("-", settings_file::MAX_BYTES)?;
    Ok(CACHE.get_or_init(|| content).clone())
}

/// Standard input as text, cached like [`settings`].
pub(crate) fn settings_text() -> Result<String, Failure> {
    text_file::text(settings()?).map_err(|reason| Failure::usage(reason).in_file("-"))
}

/// Validates the arguments given as `-`. Errors: if `-` is given for a directory, or for both a file option and another
/// argument (the second reader would find standard input empty).
pub(crate) fn check(command: &Command, matches: &ArgMatches) -> Result<(), clap::Error> {
    let dashes = dashes(command, matches);
    let usage_error = |text: String| Err(clap::Error::raw(ErrorKind::InvalidValue, text + "\n"));
    if let Some(directory) =
        dashes.iter().find(|argument| has_value_name(argument, "DIR") || has_value_name(argument, "LOCATION"))
    {
        return usage_error(format!(
            "{} cannot be a pipe: for a directory named -, write ./-",
            argument_name(directory)
        ));
    }
    let is_file_option = |argument: &&Arg| !argument.is_positional() && has_value_name(argument, "FILE");
    match dashes.as_slice() {
        [one, other, ..] if dashes.iter().any(is_file_option) => usage_error(format!(
            "only one argument can be a pipe, but {} and {} are both -",
            argument_name(one),
            argument_name(other)
        )),
        _ => Ok(()),
    }
}

/// The arguments that were given as `-`.
fn dashes<'a>(command: &'a Command, matches: &'a ArgMatches) -> Vec<&'a Arg> {
    let is_provided = |(argument, matches): &(&Arg, &ArgMatches)| {
        let values = matches.try_get_raw(argument.get_id().as_str());
        values.ok().flatten().is_some_and(|mut values| values.any(is_dash))
    };
    grammar::arguments(command, matches).filter(is_provided).map(|(argument, _)| argument).collect()
}
