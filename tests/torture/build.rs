//! Compiles the preloaded library that injects disk faults, which the binary embeds.

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

const SOURCE: &str = "src/grid/disk.c";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let library = Path::new(&env::var("OUT_DIR")?).join("disk.so");
    // On other systems, `quorate-torture` is only a client.
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" {
        return Ok(fs::write(library, [])?);
    }
    let status = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-Wall", SOURCE, "-o"]).arg(library).status()?;
    if status.success() { Ok(()) } else { Err(format!("cc {SOURCE} ended with {status}").into()) }
}
