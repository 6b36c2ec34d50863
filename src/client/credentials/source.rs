//! Where a certificate, a key or a token comes from: memory, or a file that may change.
//!
//! A file is always opened by its path, and compared by content. So it does not matter whether it is overwritten, renamed into
//! place, or behind a symbolic link that is swapped, as in Kubernetes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use meshstore_api::{
    Error, Result,
    model::{settings_file, text_file},
};

/// A file with certificates, a key or a token. Every path converts into it.
///
/// A regular file is read again while the client runs. A pipe or a file descriptor, such as `/dev/stdin`, is read once.
#[derive(Clone, PartialEq, Eq)]
pub struct CredentialSource {
    /// `None` if the content never changes.
    path: Option<PathBuf>,
    /// `None` until the file was read.
    content: Option<Vec<u8>>,
    /// Why the last read has failed.
    read_error: Option<String>,
}

impl<P: AsRef<Path>> From<P> for CredentialSource {
    fn from(path: P) -> Self {
        Self { path: Some(path.as_ref().into()), content: None, read_error: None }
    }
}

impl CredentialSource {
    /// Creates a source from content that you have already read, and the path of its file, if it has one. The content
    /// is used for as long as the file cannot be read, for example in a process that has dropped its privileges.
    pub fn preloaded(content: impl Into<Vec<u8>>, path: Option<PathBuf>) -> Self {
        Self { path, content: Some(to_utf8(content.into())), read_error: None }
    }

    pub(super) fn content(&self) -> &[u8] {
        self.content.as_deref().unwrap_or_default()
    }

    pub(super) fn is_file(&self) -> bool {
        self.path.is_some()
    }

    /// Reads the file for the first time. Errors: `InvalidArgument`.
    pub(super) fn open(&mut self, name: &str) -> Result<()> {
        let Some(path) = self.path.take() else { return Ok(()) };
        let failed = |error: io::Error| unreadable(name, &error.to_string());
        if !can_be_read_only_once(&path) {
            // The program may change its working directory. Links are not resolved, since they may be swapped.
            self.path = Some(std::path::absolute(&path).map_err(failed)?);
        }
        match self.content {
            Some(_) => self.reread(),
            None => self.content = Some(to_utf8(read_file(&path).map_err(failed)?)),
        }
        Ok(())
    }

    /// Reads the file again. If that fails, the previous content is kept.
    pub(super) fn reread(&mut self) {
        let Some(path) = &self.path else { return };
        let content = read_file(path);
        self.read_error = content.as_ref().err().map(ToString::to_string);
        if let Ok(content) = content {
            self.content = Some(to_utf8(content));
        }
    }

    pub(super) fn read_error(&self, name: &str) -> Option<Error> {
        self.read_error.as_ref().map(|reason| unreadable(name, reason))
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    fs::File::open(path).and_then(settings_file::read)
}

/// The error for a file that cannot be read. It omits the path, in case the secret itself was passed as a path.
fn unreadable(name: &str, reason: &str) -> Error {
    Error::invalid(name, "", format!("its file cannot be read: {reason}"))
}

/// Whether the path is a file descriptor, or anything else but a regular file. A second read of a pipe would block, and
/// the number of a descriptor may later belong to another file.
fn can_be_read_only_once(path: &Path) -> bool {
    let is_numbered = path.file_name().is_some_and(|name| name.as_encoded_bytes().iter().all(u8::is_ascii_digit));
    let is_descriptor = is_numbered && path.parent().is_some_and(|parent| parent.ends_with("fd"));
    is_descriptor || path == Path::new("/dev/stdin") || fs::metadata(path).is_ok_and(|metadata| !metadata.is_file())
}

/// Converts a file to plain UTF-8, whatever encoding it was saved in: after a byte order mark the first certificate would be
/// overlooked.
fn to_utf8(file: Vec<u8>) -> Vec<u8> {
    text_file::text(file.clone()).map_or(file, String::into_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_files_are_reloaded() {
        for (path, is_followed) in
            [("/dev/stdin", false), ("/dev/fd/999", false), ("/dev/null", false), ("fd/gone", true)]
        {
            let mut source = CredentialSource::preloaded("kept", Some(path.into()));
            source.open("token").unwrap();
            assert_eq!(source.is_file(), is_followed, "{path}");
            assert_eq!(source.content(), b"kept", "{path}");
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        let error = CredentialSource::from("/dev/zero").open("ca").unwrap_err();
        assert!(format!("{error:?}").contains("another kind of file"), "{error}");
    }

    #[test]
    fn a_token_passed_instead_of_a_path_is_not_printed() {
        let error = CredentialSource::from("mst_secret").open("token").unwrap_err();
        assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
    }
}
