//! Derives a parameter's new value from its current value.

use std::io::{self, Write};

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_api::file_system::parameters::ParameterStatus;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

use crate::outcome::Outcome;
use crate::output::param::range;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const BACKSPACE: u8 = 0x08;
const CTRL_U: u8 = 0x15;
const ESCAPE: u8 = 0x1b;
/// Most terminals send this byte for the Backspace key.
const DELETE: u8 = 0x7f;
/// Moves the cursor left, overwrites the character there, and moves left again.
const ERASE_CHARACTER: &str = "\x08 \x08";

/// Returns the current value with `amount` added or subtracted, according to `sign`.
pub(crate) fn adjusted(parameter: &ParameterStatus, sign: &str, amount: &str) -> Result<String> {
    let name = &parameter.name;
    let current = parameter.present().ok_or_else(|| {
        format!(
            "cannot adjust {name}: its current value is unknown or differs between servers; set an absolute \
             value"
        )
    })?;
    let number: i64 = current.trim_end_matches('%').parse().map_err(|_| {
        format!("cannot adjust {name}: its current value {} is not a number", one_line(current))
    })?;

    match format!("{sign}{amount}").parse().ok().and_then(|change| number.checked_add(change)) {
        Some(sum) => Ok(sum.to_string()),
        None => Err(format!("cannot adjust the value by `{amount}`: not an integer, or out of range").into()),
    }
}

/// Lets the operator edit the current value on the terminal.
pub(crate) fn on_terminal(parameter: &ParameterStatus) -> Result<String, Outcome> {
    let before = tcgetattr(io::stdin()).map_err(Outcome::failed)?;
    let mut raw = before.clone();
    raw.make_raw();
    raw.output_modes = before.output_modes;
    tcsetattr(io::stdin(), OptionalActions::Now, &raw).map_err(Outcome::failed)?;

    let help =
        parameter.description.iter().map(|known| format!("{}\nvalid values: {}\n", known.help, range(known)));
    let prompt = format!("{}{}=", help.collect::<String>(), parameter.name);
    let line = edit_line(
        &prompt,
        &one_line(parameter.present().unwrap_or_default()),
        io::stdin().lock(),
        io::stderr(),
    );

    // Restore the terminal even if reading has failed.
    tcsetattr(io::stdin(), OptionalActions::Now, &before).map_err(Outcome::failed)?;
    line.map_err(Outcome::failed)?.ok_or_else(|| {
        print_error("aborted; no changes were made");
        Outcome::Interrupted
    })
}

/// Returns whether more bytes follow `byte` in an escape sequence. `[` and `O` introduce a sequence, and the
/// bytes below `@` are its parameters (ECMA-48).
fn continues_escape_sequence(byte: u8) -> bool {
    byte < b'@' || byte == b'[' || byte == b'O'
}

/// Reads a line that starts as `initial_text`, with support for Backspace and Ctrl-U. Returns `None` after
/// Ctrl-C or Ctrl-D. Only printable ASCII characters can be typed. The end of the input also returns `None`.
fn edit_line(
    prompt: &str,
    initial_text: &str,
    keys: impl io::BufRead,
    mut screen: impl Write,
) -> io::Result<Option<String>> {
    let mut text = initial_text.to_owned();
    write!(screen, "{prompt}{text}")?;

    let mut in_escape_sequence = false;
    for key in keys.bytes() {
        match key? {
            b'\r' | b'\n' => return writeln!(screen).map(|()| Some(text)),
            CTRL_C | CTRL_D => break,
            // Ignore escape sequences, such as `ESC [ 3 ~` (Delete) and `ESC O A` (Up).
            ESCAPE => in_escape_sequence = true,
            key if in_escape_sequence => in_escape_sequence = continues_escape_sequence(key),
            DELETE | BACKSPACE if !text.is_empty() => {
                text.pop();
                write!(screen, "{ERASE_CHARACTER}")?;
            }
            CTRL_U => {
                write!(screen, "{}", ERASE_CHARACTER.repeat(text.chars().count()))?;
                text.clear();
            }
            key @ b' '..=b'~' => {
                text.push(key.into());
                screen.write_all(&[key])?;
            }
            _ => {}
        }
    }
    writeln!(screen).map(|()| None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_begins_as_the_present_value() {
        for (keys, expected) in [
            ("\r", Some("128")),
            ("\x7f0\r", Some("120")),
            ("\x15\x7f64\r", Some("64")),
            ("\x1b[D\x1b[3~\x1bOA0\r", Some("1280")),
            ("5\x03\r", None),
            ("5", None),
        ] {
            assert_eq!(
                edit_line("a=", "128", keys.as_bytes(), io::sink()).unwrap().as_deref(),
                expected,
                "{keys:?}"
            );
        }
    }
}
