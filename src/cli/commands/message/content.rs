//! Transfers message content between files and the store.

use std::{
    io::{IsTerminal, Write},
    path::Path,
    sync::Arc,
};

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_api::limits;
use meshstore_client::{LargeMessage, Message, Messages, Stored, Written};

use crate::{
    failure::Failure,
    output::{
        self, Output,
        atomic_file::{AtomicFile, file_error},
    },
};

/// Stores a message, in chunks if it exceeds the value size limit.
pub(super) async fn store(messages: &Messages, message: Message) -> Result<Written, Failure> {
    if message.content.len() <= limits::VALUE_BYTES {
        return Ok(messages.store(message).await?);
    }
    let bar = bar(message.content.len() as u64);
    let callback_bar = bar.clone();
    let written = messages.store_large_with(message, Arc::new(move |sent| callback_bar.set_position(sent))).await;
    bar.finish_and_clear();
    Ok(written?)
}

/// Writes the content to standard output.
pub(super) async fn write_out(mut message: LargeMessage, out: &Output) -> Result<(), Failure> {
    while let Some(chunk) = message.next().await? {
        out.raw(&chunk)?;
    }
    Ok(())
}

/// Writes the content to a new file, which appears only when it is complete and checked. Returns the message without its
/// content.
pub(super) async fn save(mut message: LargeMessage, path: &Path) -> Result<Stored<Message>, Failure> {
    let mut file = AtomicFile::create(path, "--output")?;
    let bar = bar(message.size());
    let copied = async {
        while let Some(chunk) = message.next().await? {
            file.write_all(&chunk).map_err(|error| file_error(&error, path))?;
            bar.inc(chunk.len() as u64);
        }
        file.commit(|_| Ok(()))
    };
    let copied: Result<(), Failure> = copied.await;
    bar.finish_and_clear();
    copied?;
    let mut stored = message.message().clone();
    stored.value.large = Some(message.content());
    Ok(stored)
}

/// The content in human-readable form.
pub(crate) fn display(message: &Message) -> String {
    match message.large {
        None => output::display_bytes(&message.content),
        Some(large) => format!("({} bytes)", large.size),
    }
}

/// A progress bar on standard error, if that is a terminal.
fn bar(bytes: u64) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes} {bytes_per_sec}");
    let bar = ProgressBar::new(bytes);
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
