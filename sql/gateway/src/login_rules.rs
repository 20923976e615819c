//! Login rules in the format of `pg_hba.conf`. The first rule that matches a connection selects its method.
//!
//! A file is accepted or refused as a whole. A field that cannot be enforced is an error, because ignoring it could
//! admit a client that the file is meant to keep out.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use quorate_sql::catalog::Roles;
use quorate_sql::error::{Error, SqlState};

/// How a client proves its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// No proof.
    Trust,
    Password,
    Certificate,
    PasswordAndCertificate,
    /// A certificate if the client has one, and otherwise a password. It applies without rules.
    PasswordOrCertificate,
}

/// The properties of a connection that rules match.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Login<'a> {
    pub address: IpAddr,
    pub is_encrypted: bool,
    pub database: &'a str,
    pub user: &'a str,
}

/// A rules file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoginRulesError {
    /// It cannot be read.
    #[error("login_rules: cannot read {}: {cause}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the file system.
        cause: std::io::Error,
    },
    /// It has an invalid line, or no rule.
    #[error("login_rules: {}: {message}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The line's number and its error.
        message: String,
    },
}

/// The rules of one file, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginRules(Vec<Rule>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// Whether it matches connections without TLS, and with TLS.
    transports: [bool; 2],
    databases: Vec<Name>,
    users: Vec<Name>,
    /// `None` matches every address.
    network: Option<Network>,
    /// `None` rejects.
    method: Option<Method>,
}

/// An item of a field. Quotes make a keyword an ordinary name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Name {
    text: String,
    is_quoted: bool,
}

impl Name {
    fn keyword(&self) -> &str {
        if self.is_quoted { "" } else { &self.text }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Network {
    address: IpAddr,
    /// The bits that must be equal, aligned like [`bits`].
    mask: u128,
}

/// An address, aligned to the highest bit.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl Network {
    fn contains(&self, client: IpAddr) -> bool {
        // A listener on an IPv6 address sees IPv4 clients as mapped addresses.
        let client = client.to_canonical();
        client.is_ipv4() == self.address.is_ipv4() && (bits(client) ^ bits(self.address)) & self.mask == 0
    }
}

impl LoginRules {
    /// Reads a file.
    ///
    /// # Errors
    /// If it cannot be read, has an invalid line, or has no rule.
    pub fn load(path: &Path) -> Result<LoginRules, LoginRulesError> {
        let text =
            std::fs::read_to_string(path).map_err(|cause| LoginRulesError::Unreadable { path: path.into(), cause })?;
        LoginRules::parse(&text).map_err(|message| LoginRulesError::Invalid { path: path.into(), message })
    }

    fn parse(text: &str) -> Result<LoginRules, String> {
        let (mut rules, mut lines) = (Vec::new(), text.trim_start_matches('\u{feff}').lines().zip(1..));
        while let Some((line, number)) = lines.next() {
            let mut line = line.to_owned();
            while line.ends_with('\\') {
                line.pop();
                line.extend(lines.next().map(|(next, _)| next));
            }
            let rule = fields(&line).and_then(|all| (!all.is_empty()).then(|| Rule::parse(all)).transpose());
            rules.extend(rule.map_err(|message| format!("line {number}: {message}"))?);
        }
        if rules.is_empty() {
            return Err("the file has no rules, so it would refuse every client".to_owned());
        }
        Ok(LoginRules(rules))
    }

    /// The method of the first matching rule. Fails with 28000 if that rule rejects, or if there is none.
    pub(crate) fn method_for(&self, login: Login<'_>, roles: &Roles) -> Result<Method, Error> {
        let rule = self.0.iter().find(|rule| rule.matches(login, roles));
        rule.and_then(|rule| rule.method).ok_or_else(|| {
            let Login { address, is_encrypted, database, user } = login;
            // Drivers and tools recognize PostgreSQL's wording.
            let message = format!(
                "{} for host \"{}\", user \"{user}\", database \"{database}\", {}",
                if rule.is_some() { "pg_hba.conf rejects connection" } else { "no pg_hba.conf entry" },
                address.to_canonical(),
                if is_encrypted { "SSL encryption" } else { "no encryption" },
            );
            Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
                .with_hint("The rules are in the file that the instance's key login_rules names.")
        })
    }
}

/// Splits a line into fields, and those into their comma-separated items.
fn fields(line: &str) -> Result<Vec<Vec<Name>>, String> {
    let (mut all, mut list, mut item) = (Vec::new(), Vec::new(), None::<Name>);
    let (mut in_quotes, mut letters) = (false, line.chars().peekable());
    while let Some(letter) = letters.next() {
        match letter {
            '"' if in_quotes && letters.next_if_eq(&'"').is_some() => item.get_or_insert_default().text.push('"'),
            '"' => {
                in_quotes = !in_quotes;
                // `+"Sales"` still names a group.
                item.get_or_insert(Name { text: String::new(), is_quoted: true });
            }
            _ if in_quotes => item.get_or_insert_default().text.push(letter),
            '#' => break,
            ',' => list.extend(item.take()),
            // After a comma there is no item, and the list goes on.
            _ if letter.is_ascii_whitespace() => {
                if let Some(last) = item.take() {
                    list.push(last);
                    all.push(std::mem::take(&mut list));
                }
            }
            _ => item.get_or_insert_default().text.push(letter),
        }
    }
    if in_quotes {
        return Err("a quote is not closed".to_owned());
    }
    list.extend(item);
    all.extend((!list.is_empty()).then_some(list));
    Ok(all)
}

type Fields = std::vec::IntoIter<Vec<Name>>;

fn next_list(fields: &mut Fields, what: &str) -> Result<Vec<Name>, String> {
    fields.next().ok_or_else(|| format!("the {what} is missing; a rule is TYPE DATABASE USER ADDRESS METHOD"))
}

fn next_word(fields: &mut Fields, what: &str) -> Result<String, String> {
    let [only] = <[Name; 1]>::try_from(next_list(fields, what)?).map_err(|_| format!("the {what} cannot be a list"))?;
    Ok(only.text)
}

fn next_names(fields: &mut Fields, what: &str) -> Result<Vec<Name>, String> {
    let names = next_list(fields, what)?;
    match names.iter().find(|name| name.keyword().starts_with('@') || name.text.starts_with('/')) {
        Some(name) => Err(format!("{:?}: included files and patterns are not supported; list the names", name.text)),
        None => Ok(names),
    }
}

fn next_network(fields: &mut Fields) -> Result<Option<Network>, String> {
    let text = next_word(fields, "address")?;
    if text == "all" {
        return Ok(None);
    }
    let (address, length) = text.split_once('/').map_or((&*text, None), |(address, length)| (address, Some(length)));
    let address: IpAddr = address.parse().map_err(|_| {
        format!("{text:?} is not an IP address range; use all, or a range such as 10.0.0.0/8 instead of a host name")
    })?;
    if address.to_canonical() != address {
        return Err(format!("{text:?} would match no client; write it as an IPv4 address"));
    }
    let width = if address.is_ipv4() { 32 } else { 128 };
    let mask = match length {
        Some(length) => {
            let length = length.parse::<u32>().ok().filter(|length| *length <= width);
            let length = length.ok_or_else(|| format!("the prefix length in {text:?} must be from 0 to {width}"))?;
            !u128::MAX.checked_shr(length).unwrap_or(0)
        }
        None => {
            let mask = next_word(fields, "mask")?.parse::<IpAddr>().ok();
            let mask = mask.filter(|mask| mask.is_ipv4() == address.is_ipv4());
            bits(mask.ok_or_else(|| format!("{text} needs a mask or a prefix length, as in {text}/{width}"))?)
        }
    };
    Ok(Some(Network { address, mask }))
}

impl Rule {
    fn parse(all: Vec<Vec<Name>>) -> Result<Rule, String> {
        let fields = &mut all.into_iter();
        let kind = next_word(fields, "type")?;
        let transports = match &*kind {
            "host" | "hostnogssenc" => [true, true],
            "hostssl" => [false, true],
            "hostnossl" => [true, false],
            // There are no such connections.
            "local" | "hostgssenc" => [false, false],
            _ => return Err(format!("{kind:?} is not a connection type; use host, hostssl or hostnossl")),
        };
        let (databases, users) = (next_names(fields, "database")?, next_names(fields, "user")?);
        let network = if kind == "local" { None } else { next_network(fields)? };
        let word = next_word(fields, "method")?;
        let mut method = match &*word {
            _ if transports == [false, false] => {
                return Ok(Rule { transports, databases, users, network, method: None });
            }
            "reject" => None,
            "trust" => Some(Method::Trust),
            // PostgreSQL too uses SCRAM under `md5` for a role with a SCRAM verifier.
            "scram-sha-256" | "md5" => Some(Method::Password),
            "cert" => Some(Method::Certificate),
            _ => return Err(format!("method {word:?} is not supported; use scram-sha-256, cert, trust or reject")),
        };
        for option in fields.flatten() {
            // The option is not quoted in the error, because those of other methods may hold a password.
            if option.text != "clientcert=verify-full" {
                return Err("the only supported option is clientcert=verify-full".to_owned());
            }
            method = method.map(|method| match method {
                Method::Trust | Method::Certificate => Method::Certificate,
                _ => Method::PasswordAndCertificate,
            });
        }
        if matches!(method, Some(Method::Certificate | Method::PasswordAndCertificate)) && kind != "hostssl" {
            return Err("a rule that requires a certificate must have the type hostssl".to_owned());
        }
        Ok(Rule { transports, databases, users, network, method })
    }

    fn matches(&self, Login { address, is_encrypted, database, user }: Login<'_>, roles: &Roles) -> bool {
        let is_member = |role: &str| roles.memberships_of(user, false).contains(role);
        let is_database = |name: &Name| match name.keyword() {
            "all" => true,
            "sameuser" => database == user,
            "samerole" | "samegroup" => is_member(database),
            // Only physical replication, which does not exist here.
            "replication" => false,
            _ => name.text == database,
        };
        let is_user = |name: &Name| match name.keyword().strip_prefix('+') {
            Some(role) => is_member(role),
            None => name.keyword() == "all" || name.text == user,
        };
        self.transports[usize::from(is_encrypted)]
            && self.network.is_none_or(|network| network.contains(address))
            && self.databases.iter().any(is_database)
            && self.users.iter().any(is_user)
    }
}

#[cfg(test)]
mod tests;
