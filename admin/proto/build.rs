//! Compiles the contract in `proto/` with tools written in Rust, so that a build needs no `protoc`.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["proto/admin.proto", "proto/supervisor.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .type_attribute(".", "#[derive(serde::Serialize, serde::Deserialize)]")
        // Instances send some of these to each other as JSON: one of an older version leaves newer fields out.
        .message_attribute(".", "#[serde(default)]")
        .compile_fds(files)?;
    Ok(())
}
