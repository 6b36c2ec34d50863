//! Standard output, through which stored data cannot control a terminal.
//!
//! Text for people is always escaped. JSON, CSV, keys and raw values must reach a file or a pipe unchanged, so they are
//! escaped only here, and only for a terminal. The escapes are those of JSON, which therefore keeps its meaning.

use std::io::{self, IsTerminal, Write};

use meshstore_api::model::text::is_control;

/// Standard output. Each write must end with a whole character.
pub(crate) struct Stdout {
    is_terminal: bool,
}

pub(crate) fn stdout() -> Stdout {
    Stdout { is_terminal: io::stdout().is_terminal() }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_terminal {
            return io::stdout().write(bytes);
        }
        io::stdout().write_all(escaped(bytes).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

fn escaped(bytes: &[u8]) -> String {
    let escape = |char: char| match is_control(char) && !matches!(char, '\n' | '\t') {
        true => format!("\\u{:04x}", u32::from(char)),
        false => char.into(),
    };
    String::from_utf8_lossy(bytes).replace("\r\n", "\n").chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_keeps_its_meaning() {
        let name = "a\u{1b}[2J\u{9b}2J\u{202e}é";
        let shown = escaped(format!("{}\r\n", serde_json::json!(name)).as_bytes());
        assert!(!shown.trim_end_matches('\n').contains(is_control), "{shown:?}");
        assert_eq!(serde_json::from_str::<String>(&shown).unwrap(), name);
    }
}
