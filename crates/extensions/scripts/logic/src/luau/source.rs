//! Reads and compiles the text of a script.

use std::{sync::Arc, thread};

use mlua::{Error, chunk::Compiler};
use tickwire_quotes::text::to_utf8;

use super::LuauMachine;
use crate::{
    Failure, FailureKind, STACK_BYTES,
    engine::{Code, Machine},
    scope::Scope,
};

/// The compiler recurses once for each link of a chain such as `a.b.c`, and chains in brackets add up. So its stack
/// grows with the file.
const STACK_BYTES_PER_BYTE: usize = 512;

/// A script as bytecode that this process has compiled. Luau trusts bytecode, so none is taken from outside.
pub(crate) struct LuauCode {
    label: Arc<str>,
    bytecode: Vec<u8>,
    source: String,
}

impl LuauCode {
    pub(crate) fn compile(label: &str, file: &[u8]) -> Result<Self, Failure> {
        let source = text_of(file).map_err(|cause| Failure::in_script(label, cause))?;
        let bytecode = bytecode_of(&source).map_err(|message| {
            Failure::new(FailureKind::Error, format_args!("{label}:{}", message.trim_start_matches(':')))
        })?;
        Ok(Self { label: label.into(), bytecode, source })
    }
}

/// The message of a syntax error begins with its line.
fn bytecode_of(source: &str) -> Result<Vec<u8>, String> {
    // Otherwise Luau would call its own functions, and not those of the prelude.
    let compiler = Compiler::new().set_mutable_globals(["pcall", "xpcall"]);
    let compile = move || {
        compiler.compile(source).map_err(|error| match error {
            Error::SyntaxError { message, .. } => message,
            other => format!(" {other}"),
        })
    };
    let builder = thread::Builder::new().stack_size(STACK_BYTES + STACK_BYTES_PER_BYTE * source.len());
    thread::scope(|scope| {
        let compiling =
            builder.spawn_scoped(scope, compile).map_err(|error| format!(" no thread for the compiler: {error}"))?;
        compiling.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn text_of(file: &[u8]) -> Result<String, String> {
    let file = to_utf8(file);
    if file.contains(&0) || file.first().is_some_and(|first| first.is_ascii_control() && !first.is_ascii_whitespace()) {
        return Err("the file is neither the text of a Luau script nor a WebAssembly module; bytecode is not accepted"
            .to_owned());
    }
    let text = std::str::from_utf8(&file).map_err(|error| {
        let line = 1 + file[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        format!("line {line} is not UTF-8; save the file in that encoding")
    })?;
    if text.trim_start().starts_with("(module") {
        return Err("the file is WebAssembly as text; push the binary module".to_owned());
    }
    // Luau ends a comment only at a line feed.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

impl Code for LuauCode {
    fn start(&self, scope: Scope, seed: u32) -> Result<Box<dyn Machine>, Failure> {
        Ok(Box::new(LuauMachine::start(&self.label, &self.bytecode, scope, seed)?))
    }

    fn checks_for_numbers(&self) -> bool {
        ["\"number\"", "'number'", "tonumber("].iter().any(|check| self.source.contains(check))
    }

    fn mentions(&self, effect: &str) -> bool {
        let is_call = |(at, _): (usize, &str)| {
            !self.source[..at].ends_with(|before: char| before.is_alphanumeric() || "_.:".contains(before))
        };
        self.source.match_indices(&format!("{effect}(")).any(is_call)
    }
}
