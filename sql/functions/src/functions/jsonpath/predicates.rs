//! The predicates of a path, in three-valued logic. An error in the data makes a predicate unknown.

use super::evaluate::{Evaluator, Flow, Scope, Stop};
use crate::extended::json::path::{Comparison, Predicate};
use crate::extended::json::{Jsonb, Kind, Node};
use crate::functions::regexp;

/// `None` is unknown.
type Truth = Option<bool>;

impl Evaluator<'_> {
    pub fn predicate(&self, predicate: &Predicate, scope: Scope<'_>) -> Flow<Truth> {
        let flow = match predicate {
            Predicate::And(operands) => self.connective(false, operands, scope),
            Predicate::Or(operands) => self.connective(true, operands, scope),
            Predicate::Not(operand) => self.predicate(operand, scope).map(|truth| truth.map(|truth| !truth)),
            Predicate::IsUnknown(operand) => self.predicate(operand, scope).map(|truth| Some(truth.is_none())),
            Predicate::Exists(operand) => self.exists(operand, scope).map(Some),
            Predicate::Compare(op, [left, right]) => self.operand(left, scope, true).and_then(|left| {
                let right = self.operand(right, scope, true)?;
                self.any(&left, |left| self.any(&right, |right| Ok(compare(*op, left, right))))
            }),
            Predicate::StartsWith([subject, prefix]) => self.operand(subject, scope, true).and_then(|subjects| {
                let prefixes = self.operand(prefix, scope, false)?;
                self.any(&subjects, |subject| self.any(&prefixes, |prefix| Ok(starts_with(subject, prefix))))
            }),
            Predicate::LikeRegex(subject, pattern, flags) => self
                .operand(subject, scope, true)
                .and_then(|subjects| self.any(&subjects, |subject| self.like_regex(subject, pattern, flags))),
        };
        if let Err(Stop::Data(_)) = flow { Ok(None) } else { flow }
    }

    /// `&&` or `||`: an operand equal to `decisive` decides the result.
    fn connective(&self, decisive: bool, operands: &[Predicate; 2], scope: Scope<'_>) -> Flow<Truth> {
        let left = self.predicate(&operands[0], scope)?;
        if left == Some(decisive) {
            return Ok(left);
        }
        let right = self.predicate(&operands[1], scope)?;
        Ok(if right == Some(!decisive) { left } else { right })
    }

    /// Whether any item passes. Unknown prevails over true in strict mode, and only over false in lax mode.
    fn any(&self, items: &[Jsonb], mut test: impl FnMut(Node<'_>) -> Flow<Truth>) -> Flow<Truth> {
        let mut result = Some(false);
        for item in items {
            self.tick()?;
            match test(item.root())? {
                Some(false) => {}
                truth if truth.is_none() == self.is_strict => return Ok(truth),
                truth => result = truth,
            }
        }
        Ok(result)
    }

    fn like_regex(&self, subject: Node<'_>, pattern: &str, flags: &str) -> Flow<Truth> {
        let Some(subject) = subject.as_str() else { return Ok(None) };
        Ok(Some(regexp::is_postgres_match(self.context.ctype(), subject, pattern, &regex_flags(flags))?))
    }
}

/// The flags of `regexp_like` for those of `like_regex`, whose `s` and `m` together select a newline mode.
pub(super) fn regex_flags(flags: &str) -> String {
    let mode = match (flags.contains('q'), flags.contains('s'), flags.contains('m')) {
        (true, ..) => 'q',
        (_, true, false) => 's',
        (_, false, false) => 'p',
        (_, false, true) => 'n',
        (_, true, true) => 'w',
    };
    flags.contains('i').then_some('i').into_iter().chain([mode]).collect()
}

fn starts_with(subject: Node<'_>, prefix: Node<'_>) -> Truth {
    Some(subject.as_str()?.starts_with(prefix.as_str()?))
}

fn compare(op: Comparison, left: Node<'_>, right: Node<'_>) -> Truth {
    if left.kind() != right.kind() {
        return (left.kind() == Kind::Null || right.kind() == Kind::Null).then_some(op == Comparison::NotEqual);
    }
    let order = left.kind().is_scalar().then(|| left.cmp(&right))?;
    Some(match op {
        Comparison::Equal => order.is_eq(),
        Comparison::NotEqual => order.is_ne(),
        Comparison::Less => order.is_lt(),
        Comparison::LessEqual => order.is_le(),
        Comparison::Greater => order.is_gt(),
        Comparison::GreaterEqual => order.is_ge(),
    })
}
