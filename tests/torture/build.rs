//! Compiles the library that stands between an instance and its disk, so that the program can carry it along.

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

const SOURCE: &str = "src/grid/disk.c";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let library = Path::new(&env::var("OUT_DIR")?).join("disk.so");
    // Elsewhere the rig is a client only.
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" {
        return Ok(fs::write(library, [])?);
    }
    let status = Command::new("cc").args(["-shared", "-fPIC", "-O1", "-Wall", SOURCE, "-o"]).arg(library).status()?;
    if status.success() { Ok(()) } else { Err(format!("cc {SOURCE} ended with {status}").into()) }
}
