//! Reads and compiles the text of a script.

use std::sync::Arc;

use mlua::{Error, chunk::Compiler};
use tickwire_quotes::text::to_utf8;

use super::LuauMachine;
use crate::{
    Failure, FailureKind,
    engine::{Code, Machine},
    scope::Scope,
};

/// A script as bytecode that this process has compiled. Luau trusts bytecode, so none is taken from outside.
pub(crate) struct LuauCode {
    label: Arc<str>,
    bytecode: Vec<u8>,
    source: String,
}

impl LuauCode {
    pub(crate) fn compile(label: &str, file: &[u8]) -> Result<Self, Failure> {
        let source = text_of(file).map_err(|cause| Failure::mistake(label, cause))?;
        let bytecode = Compiler::new().compile(&source).map_err(|error| match error {
            // The message begins with its line.
            Error::SyntaxError { message, .. } => {
                Failure::new(FailureKind::Error, format_args!("{label}:{}", message.trim_start_matches(':')))
            }
            other => Failure::mistake(label, other),
        })?;
        Ok(Self { label: label.into(), bytecode, source })
    }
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

    fn mentions(&self, effect: &str) -> bool {
        let is_call = |(at, _): (usize, &str)| {
            !self.source[..at].ends_with(|before: char| before.is_alphanumeric() || "_.:".contains(before))
        };
        self.source.match_indices(&format!("{effect}(")).any(is_call)
    }
}
