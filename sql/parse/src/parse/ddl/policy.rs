//! CREATE, ALTER and DROP POLICY, and enabling row-level security.

use serde::{Deserialize, Serialize};

use super::{AlterOperation, Change};
use crate::error::Error;
use crate::parse::roles::RoleName;
use crate::parse::{ParseError, Reader};

/// The action of a statement on the policy that it names.
#[derive(Clone, Debug)]
pub enum PolicyAction {
    Create { is_permissive: bool, command: PolicyCommand, clauses: PolicyClauses },
    Alter(PolicyClauses),
    Rename(String),
    Drop { if_exists: bool },
}

/// The clauses that CREATE and ALTER share; `None` for those that are not given.
#[derive(Clone, Debug)]
pub struct PolicyClauses {
    pub roles: Option<Vec<RoleName>>,
    pub using: Option<String>,
    pub check: Option<String>,
}

/// The statements that a policy applies to. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

impl PolicyCommand {
    /// Its keyword.
    pub fn word(self) -> &'static str {
        ["ALL", "SELECT", "INSERT", "UPDATE", "DELETE"][self as usize]
    }
}

impl Reader<'_> {
    /// The rest of a statement that begins with `first` and POLICY, with its command tag.
    pub(in crate::parse) fn policy_statement(&mut self, first: &str) -> Result<(&'static str, Change), ParseError> {
        let (if_exists, name) = (first == "DROP" && self.words(&["IF", "EXISTS"]), self.identifier()?);
        self.expect_word("ON")?;
        let table = self.table_name()?;
        let (tag, action) = match first {
            "CREATE" => ("CREATE POLICY", self.create_policy()?),
            "ALTER" if self.words(&["RENAME", "TO"]) => ("ALTER POLICY", PolicyAction::Rename(self.identifier()?)),
            "ALTER" => ("ALTER POLICY", PolicyAction::Alter(self.policy_clauses()?)),
            _ => {
                // Nothing depends on a policy.
                self.cascade();
                ("DROP POLICY", PolicyAction::Drop { if_exists })
            }
        };
        Ok((tag, Change::Policy { table, name, action }))
    }

    fn create_policy(&mut self) -> Result<PolicyAction, ParseError> {
        let is_permissive = match self.word("AS").then(|| self.identifier()).transpose()?.as_deref() {
            None | Some("permissive") => true,
            Some("restrictive") => false,
            Some(other) => {
                return Err(Error::syntax(format!("unrecognized row security option \"{other}\""))
                    .with_hint("Only PERMISSIVE or RESTRICTIVE policies are supported currently.")
                    .into());
            }
        };
        let all = [
            PolicyCommand::All,
            PolicyCommand::Select,
            PolicyCommand::Insert,
            PolicyCommand::Update,
            PolicyCommand::Delete,
        ];
        let command =
            all.into_iter().find(|command| self.words(&["FOR", command.word()])).unwrap_or(PolicyCommand::All);
        Ok(PolicyAction::Create { is_permissive, command, clauses: self.policy_clauses()? })
    }

    fn policy_clauses(&mut self) -> Result<PolicyClauses, ParseError> {
        Ok(PolicyClauses {
            roles: self.word("TO").then(|| self.list(Self::role_name)).transpose()?,
            using: self.word("USING").then(|| self.in_parentheses(Self::stored_expression)).transpose()?,
            check: self.words(&["WITH", "CHECK"]).then(|| self.in_parentheses(Self::stored_expression)).transpose()?,
        })
    }

    /// The action of ALTER TABLE on row-level security, if it comes next.
    pub(in crate::parse) fn row_security_operation(&mut self) -> Option<AlterOperation> {
        let forms: [(&[&str], _); 4] = [
            (&["ENABLE"], AlterOperation::EnableRowSecurity(true)),
            (&["DISABLE"], AlterOperation::EnableRowSecurity(false)),
            (&["FORCE"], AlterOperation::ForceRowSecurity(true)),
            (&["NO", "FORCE"], AlterOperation::ForceRowSecurity(false)),
        ];
        forms
            .into_iter()
            .find(|(words, _)| self.words(&[words, &["ROW", "LEVEL", "SECURITY"][..]].concat()))
            .map(|(_, operation)| operation)
    }
}
