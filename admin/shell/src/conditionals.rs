//! The open `\if` blocks of one script.
//!
//! Invariant: while a branch is skipped, the statement that was begun before it is set aside, so no skipped text can
//! become part of a statement.

use crate::error::Error;
use crate::splitter::{Buffer, Splitter};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Branch {
    Running,
    /// No condition of the block has been true yet.
    Waiting,
    /// An earlier branch has run, or the whole block is in a skipped branch.
    Done,
}

struct Block {
    branch: Branch,
    has_else: bool,
}

#[derive(Default)]
pub(crate) struct Conditionals {
    blocks: Vec<Block>,
    set_aside: Option<Buffer>,
}

impl Conditionals {
    pub(crate) fn is_command(name: &str) -> bool {
        matches!(name, "if" | "elif" | "else" | "endif")
    }

    /// Whether statements and other commands run.
    pub(crate) fn is_active(&self) -> bool {
        self.blocks.last().is_none_or(|block| block.branch == Branch::Running)
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.blocks.is_empty()
    }

    /// Runs one of the four commands. `condition` is called only if its result matters, as it may run programs. If it
    /// fails, no branch of its block runs.
    pub(crate) fn apply(
        &mut self,
        name: &str,
        splitter: &mut Splitter,
        condition: impl FnOnce() -> Result<bool, Error>,
    ) -> Result<(), Error> {
        if name == "if" {
            let branch = if self.is_active() { Branch::Waiting } else { Branch::Done };
            self.blocks.push(Block { branch, has_else: false });
        }
        let block = self.blocks.last_mut().ok_or_else(|| Error::Invalid(format!("\\{name}: no matching \\if")))?;
        let mut result = Ok(());
        if name == "endif" {
            self.blocks.pop();
        } else if block.has_else {
            result = Err(Error::Invalid(format!("\\{name}: cannot occur after \\else")));
        } else {
            block.has_else = name == "else";
            block.branch =
                match (block.branch == Branch::Waiting).then(|| if block.has_else { Ok(true) } else { condition() }) {
                    Some(Ok(true)) => Branch::Running,
                    Some(Ok(false)) => Branch::Waiting,
                    Some(Err(error)) => {
                        result = Err(error);
                        Branch::Done
                    }
                    None => Branch::Done,
                };
        }
        if !self.is_active() {
            self.set_aside.get_or_insert_with(|| splitter.replace_buffer(Buffer::default()));
        } else if let Some(buffer) = self.set_aside.take() {
            splitter.replace_buffer(buffer);
        }
        result
    }
}
