//! Turns the literals of a workload's statement into parameters, so that the statement can be prepared once.
//!
//! This is no SQL lexer. Workloads write integers and simple quoted strings, and never sort or group by position.

/// The statement with `$1`, `$2`, … in place of its literals, and their values as text. Only queries and DML take
/// parameters.
pub(super) fn extract(sql: &str) -> (String, Vec<&str>) {
    if !["SELECT", "INSERT", "UPDATE", "DELETE"].iter().any(|verb| sql.starts_with(verb)) {
        return (sql.to_owned(), Vec::new());
    }
    let (mut template, mut values, mut rest) = (String::new(), Vec::new(), sql);
    while let Some(first) = rest.chars().next() {
        let is_in_name = template.ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let unsigned = rest.strip_prefix('-').unwrap_or(rest);
        let after_digits = unsigned.trim_start_matches(|c: char| c.is_ascii_digit());
        let (value, after) = match rest.strip_prefix('\'').and_then(|quoted| quoted.split_once('\'')) {
            Some(quoted) => quoted,
            None if !is_in_name && after_digits.len() < unsigned.len() => {
                rest.split_at(rest.len() - after_digits.len())
            }
            None => {
                template.push(first);
                rest = &rest[first.len_utf8()..];
                continue;
            }
        };
        values.push(value);
        template += &format!("${}", values.len());
        rest = after;
    }
    (template, values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_become_parameters_and_names_stay() {
        for (sql, template, values) in [
            ("SELECT a1 FROM t_2 WHERE k IN (-3, 40)", "SELECT a1 FROM t_2 WHERE k IN ($1, $2)", &["-3", "40"][..]),
            (
                "UPDATE t SET v = v || ' 7', n = n - 1, w = ''",
                "UPDATE t SET v = v || $1, n = n - $2, w = $3",
                &[" 7", "1", ""],
            ),
            ("ALTER TABLE t ALTER v TYPE varchar(10)", "ALTER TABLE t ALTER v TYPE varchar(10)", &[]),
        ] {
            assert_eq!(extract(sql), (template.to_owned(), values.to_vec()));
        }
    }
}
