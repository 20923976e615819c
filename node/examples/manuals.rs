//! Writes the manual pages and the completions of both programs, from their grammars, into a directory that is laid out
//! as `/usr/share`.

use std::fs::{File, create_dir_all};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::CommandFactory as _;
use clap_complete::Shell;

fn main() -> anyhow::Result<()> {
    let share = PathBuf::from(std::env::args_os().nth(1).context("usage: manuals DIRECTORY")?);
    let made = |place: &str| create_dir_all(share.join(place)).map(|()| share.join(place));
    for mut command in [quorate_node::cli::Arguments::command(), quorate_admin::cli::help::command()] {
        let name = command.get_name().to_owned();
        clap_mangen::generate_to(command.clone(), made("man/man1")?)?;
        for (shell, place, file) in [
            (Shell::Bash, "bash-completion/completions", name.clone()),
            (Shell::Zsh, "zsh/vendor-completions", format!("_{name}")),
            (Shell::Fish, "fish/vendor_completions.d", format!("{name}.fish")),
        ] {
            clap_complete::generate(shell, &mut command, &name, &mut File::create(made(place)?.join(file))?);
        }
    }
    Ok(())
}
