//! Links the functions of `hot-functions.txt` side by side, so that a quote touches few pages of code. Unknown names have no effect.

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=hot-functions.txt");
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" || env::var("OPT_LEVEL")? != "3" {
        return Ok(());
    }
    let folder = PathBuf::from(env::var("OUT_DIR")?);
    let script = folder.join("hot.ld");
    fs::write(&script, [".text", ".rodata"].map(section_before).concat())?;
    let argument = format!("-T{}", script.display());
    if linker_accepts(&argument, &folder)? {
        println!("cargo::rustc-link-arg-bins={argument}");
    } else {
        println!("cargo::warning=this linker cannot order functions, so nodes need a few percent more processor time");
    }
    Ok(())
}

/// A linker script that moves the parts of these functions in front of their section.
fn section_before(section: &str) -> String {
    let names = include_str!("hot-functions.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parts: Vec<_> = names.map(|name| format!("*({section}.{name}* {section}.unlikely.{name}*)")).collect();
    format!("SECTIONS {{ {section}.hot : {{\n{}\n}} }} INSERT BEFORE {section};\n", parts.join("\n"))
}

/// Links an empty program, because gold and mold refuse the script.
fn linker_accepts(argument: &str, folder: &Path) -> Result<bool, Box<dyn Error>> {
    let source = folder.join("empty.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(folder).arg("--target").arg(env::var("TARGET")?);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    Ok(rustc.arg(format!("-Clink-arg={argument}")).output()?.status.success())
}
