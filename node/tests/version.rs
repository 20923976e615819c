//! The binary names its version. Having this test also makes `cargo test` build the binary for `tests/tests/it`.

#[test]
fn the_binary_names_its_version() {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_quorate")).arg("--version").output().expect("it runs");
    let build = if cfg!(debug_assertions) { " (unoptimized)" } else { "" };
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("quorate {}{build}\n", env!("CARGO_PKG_VERSION")));
}
