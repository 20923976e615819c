//! The commands for hosts, installations and versions of the model, and their screens.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_proto::{DEFAULT_PEER_PORT, DEFAULT_SQL_PORT, Refused, admin as pb};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{REQUEST_TIMEOUT, Session, note};
use crate::cli::{ApplyArgs, InstallationArgs, ModelCommand, VersionArgs};
use crate::client::{Failure, Kind};
use crate::table::{self, Column, number, text};
use crate::{Exit, printable, render};

/// A file that is larger is no model.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The parts of a model version that this tool reads.
#[derive(Deserialize)]
struct DeclaredTopology {
    hosts: BTreeMap<String, Host>,
}

#[derive(Deserialize)]
struct Host {
    internal_address: String,
    external_address: String,
    data_space_group: Option<u32>,
    comment: String,
    installations: BTreeMap<String, String>,
    instances: BTreeMap<String, DeclaredInstance>,
}

#[derive(Deserialize)]
struct DeclaredInstance {
    data: bool,
    management: bool,
    location: String,
    installation: String,
}

impl DeclaredInstance {
    fn roles(&self) -> Vec<&'static str> {
        [(self.data, "data"), (self.management, "management")]
            .into_iter()
            .filter_map(|(has, role)| has.then_some(role))
            .collect()
    }
}

/// A model version as the grid returned it.
struct FetchedModel {
    reply: pb::ModelShowReply,
    model: Value,
}

impl FetchedModel {
    fn topology(&self) -> Result<DeclaredTopology, Failure> {
        DeclaredTopology::deserialize(&self.model).map_err(parse_failure)
    }

    fn json(&self) -> String {
        printable::json(&format!("{:#}\n", self.model)).into_owned()
    }

    fn exit(&self) -> Exit {
        if self.reply.stale.is_some() { Exit::Unreachable } else { Exit::Done }
    }
}

fn parse_failure(error: serde_json::Error) -> Failure {
    Failure::Other(format!("cannot read the model, because the grid runs a different version: {error}"))
}

fn installation(which: &InstallationArgs, location: &str) -> Option<pb::Installation> {
    let host = which.on.clone().or(which.host.clone())?;
    Some(pb::Installation { host, name: which.installation.clone(), location: location.to_owned() })
}

fn read(file: &Path) -> Result<String, Failure> {
    let read = || std::io::read_to_string(std::io::Read::take(std::fs::File::open(file)?, FILE_BYTES_MAX + 1));
    match read() {
        Ok(text) if text.len() as u64 <= FILE_BYTES_MAX => Ok(text.trim_start_matches('\u{feff}').to_owned()),
        Ok(_) => Err(Failure::Other(format!("{} is larger than 1 MiB, too large for a model file", file.display()))),
        Err(error) => Err(Failure::Other(format!("cannot read {}: {error}", file.display()))),
    }
}

impl Session {
    pub(super) async fn model(&self, command: &ModelCommand) -> Result<Exit, Failure> {
        let (nothing, drafted) =
            (pb::ModelChangeRequest::default(), ApplyArgs { apply: false, dry_run: false, wait: None });
        let (request, how) = match command {
            ModelCommand::HostCreate {
                name,
                address,
                internal_address,
                external_address,
                dataspacegroup,
                nodataspacegroup,
                like,
                cascade,
                comment,
                apply,
            } => {
                let host = pb::NewHost {
                    name: name.clone(),
                    internal_address: internal_address.clone().or(address.clone()),
                    external_address: external_address.clone(),
                    data_space_group: nodataspacegroup.then_some(0).or(*dataspacegroup),
                    like: like.clone(),
                    cascade: *cascade,
                    comment: comment.clone(),
                };
                (pb::ModelChangeRequest { create_host: Some(host), ..nothing }, *apply)
            }
            ModelCommand::HostDelete { name, cascade, apply } => {
                (pb::ModelChangeRequest { delete_host: Some(name.clone()), cascade: *cascade, ..nothing }, *apply)
            }
            ModelCommand::InstallationCreate { which, location } => {
                (pb::ModelChangeRequest { create_installation: installation(which, location), ..nothing }, drafted)
            }
            ModelCommand::InstallationDelete(which) => {
                (pb::ModelChangeRequest { delete_installation: installation(which, ""), ..nothing }, drafted)
            }
            ModelCommand::ModelImport { file, apply } => {
                (pb::ModelChangeRequest { import: Some(read(file)?), ..nothing }, *apply)
            }
            ModelCommand::HostList(version) => {
                let columns = [text("Name"), text("IntAddress"), text("ExtAddress"), number("DSG"), text("Comment")];
                let row = |name: &str, host: &Host| {
                    let group = host.data_space_group.map(|group| group.to_string()).unwrap_or_default();
                    vec![vec![
                        name.to_owned(),
                        host.internal_address.clone(),
                        host.external_address.clone(),
                        group,
                        host.comment.clone(),
                    ]]
                };
                return self.list(*version, &columns, row).await;
            }
            ModelCommand::InstallationList(version) => {
                let rows = |name: &str, host: &Host| {
                    host.installations
                        .iter()
                        .map(|(own, location)| vec![name.to_owned(), own.clone(), location.clone()])
                        .collect()
                };
                return self.list(*version, &[text("Host"), text("Install"), text("Location")], rows).await;
            }
            ModelCommand::InstanceList(version) => {
                let columns = [text("Host"), text("Instance"), text("Type"), text("Install"), text("Location")];
                let rows = |name: &str, host: &Host| {
                    let row = |(own, it): (&String, &DeclaredInstance)| {
                        vec![
                            name.to_owned(),
                            own.clone(),
                            it.roles().join(","),
                            it.installation.clone(),
                            it.location.clone(),
                        ]
                    };
                    host.instances.iter().map(row).collect()
                };
                return self.list(*version, &columns, rows).await;
            }
            ModelCommand::InstanceConfigExport { instance } => return self.export_configuration(instance).await,
            ModelCommand::ModelList => return self.model_list().await,
            ModelCommand::ModelCompare { latest, current, version } => {
                return self.compare(*latest, *current, version).await;
            }
            ModelCommand::ModelExport { version, file } => return self.export(*version, file.as_deref()).await,
        };
        self.model_change(request, how).await
    }

    async fn version(&self, which: VersionArgs) -> Result<FetchedModel, Failure> {
        let request = pb::ModelShowRequest { version: which.version, current: which.current };
        let send = async |mut client: pb::AdminClient<_>| client.model_show(request).await;
        let reply = self.grid.unescaped().call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        if let Some(stale) = &reply.stale {
            note(&printable::text(render::stale(stale, self.zone).trim_end()));
        }
        Ok(FetchedModel { model: serde_json::from_str(&reply.model).map_err(parse_failure)?, reply })
    }

    async fn list(
        &self,
        version: VersionArgs,
        columns: &[Column],
        rows: impl Fn(&str, &Host) -> Vec<Vec<String>>,
    ) -> Result<Exit, Failure> {
        let shown = self.version(version).await?;
        let mut rows: Vec<_> = shown.topology()?.hosts.iter().flat_map(|(name, host)| rows(name, host)).collect();
        rows.iter_mut().flatten().for_each(|cell| *cell = printable::text(cell).into_owned());
        self.print(&shown.model, || table::render(columns, &rows))?;
        Ok(shown.exit())
    }

    async fn model_list(&self) -> Result<Exit, Failure> {
        let shown = self.version(VersionArgs::default()).await?;
        let row = |it: &pb::ModelVersion| {
            vec![it.number.to_string(), printable::text(&it.state).into_owned(), self.zone.event(it.since_ms)]
        };
        let rows: Vec<_> = shown.reply.versions.iter().map(row).collect();
        let columns = [number("Version"), text("State"), text("Applied")];
        self.print(&json!({ "versions": shown.reply.versions }), || table::render(&columns, &rows))?;
        Ok(shown.exit())
    }

    async fn compare(&self, latest: bool, current: bool, numbers: &[u64]) -> Result<Exit, Failure> {
        let mut named: Vec<_> =
            numbers.iter().map(|number| VersionArgs { version: Some(*number), ..VersionArgs::default() }).collect();
        named.extend((current || named.is_empty()).then_some(VersionArgs { current: true, ..VersionArgs::default() }));
        named.extend((latest || named.len() == 1).then_some(VersionArgs::default()));
        let [old, new] = named[..] else {
            return Err(Failure::Other("modelCompare takes two versions at most".to_owned()));
        };
        let (old, new) = (self.version(old).await?, self.version(new).await?);
        let ([from, to], [was, is]) = ([&old, &new].map(|it| it.reply.version), [&old, &new].map(FetchedModel::json));
        let lines = similar::TextDiff::from_lines(&was, &is).unified_diff().to_string();
        self.print(&json!({ "from": from, "to": to, "differences": lines }), || match lines.is_empty() {
            true => format!("Model versions {from} and {to} are the same\n"),
            false => format!("Model versions {from} (-) and {to} (+) differ\n{lines}"),
        })?;
        Ok(new.exit())
    }

    async fn export(&self, version: VersionArgs, file: Option<&Path>) -> Result<Exit, Failure> {
        let shown = self.version(version).await?;
        match file {
            None => self.print_verbatim(&shown.model, || shown.json())?,
            Some(file) => {
                let (version, path) = (shown.reply.version, file.display().to_string());
                std::fs::write(file, shown.json())
                    .map_err(|error| Failure::Other(format!("cannot write {path}: {error}")))?;
                self.print(&json!({ "version": version, "file": path }), || {
                    format!("Model version {version} exported to {path}\n")
                })?;
            }
        }
        Ok(shown.exit())
    }

    async fn export_configuration(&self, wanted: &str) -> Result<Exit, Failure> {
        let (shown, grid) = (self.version(VersionArgs::default()).await?, self.display().await?);
        let topology = shown.topology()?;
        let all =
            topology.hosts.iter().flat_map(|(name, host)| host.instances.keys().map(move |own| (name, host, own)));
        let found: Vec<_> = all.filter(|(name, _, own)| *name == wanted || format!("{name}.{own}") == wanted).collect();
        let [(name, host, own)] = found[..] else {
            let text = format!("The model has {} instances called {}", found.len(), printable::text(wanted));
            return Err(Failure::Refused(Refused {
                number: 0,
                text,
                hint: "Name one as HOST.INSTANCE: quorate-admin instanceList".to_owned(),
            }));
        };
        let file = configuration(&grid, (name, host), own);
        self.print_verbatim(&json!({ "configuration": file }), || file.clone())?;
        Ok(shown.exit())
    }
}

/// The configuration of the instance `own`. If it has not joined, it gets ports that no other instance of its host has,
/// or would get now.
fn configuration(grid: &pb::GridDisplayReply, (name, host): (&str, &Host), own: &str) -> String {
    let beside = || grid.instances.iter().filter(|known| known.host == name);
    let is_free = |place: &u16| {
        let ports = [DEFAULT_SQL_PORT, DEFAULT_PEER_PORT].map(|port| format!(":{}", port + place));
        !beside().any(|known| {
            ports.iter().any(|port| known.sql_address.ends_with(port) || known.peer_address.ends_with(port))
        })
    };
    let before =
        host.instances.keys().filter(|other| other.as_str() < own && !beside().any(|known| known.name == **other));
    let place = (0..1000).filter(is_free).nth(before.count()).unwrap_or(0);
    let placed = &host.instances[own];
    let address = |declared: &str, port: u16| match if declared.is_empty() { name } else { declared } {
        address if address.contains(':') => format!("[{address}]:{}", port + place),
        address => format!("{address}:{}", port + place),
    };
    let (sql, peer) = match grid.instances.iter().find(|known| (&*known.host, &*known.name) == (name, own)) {
        Some(known) => (known.sql_address.clone(), known.peer_address.clone()),
        None => (address(&host.external_address, DEFAULT_SQL_PORT), address(&host.internal_address, DEFAULT_PEER_PORT)),
    };
    let managers = grid.instances.iter().filter(|known| known.management && known.peer_address != peer);
    let managers: Vec<_> =
        managers.map(|known| &known.peer_address).chain(placed.management.then_some(&peer)).collect();
    let data = if placed.location.is_empty() { format!("/var/lib/quorate/{own}") } else { placed.location.clone() };
    // The JSON form of these values is also valid TOML.
    let keys = [
        ("grid", json!(grid.name)),
        ("host", json!(name)),
        ("instance", json!(own)),
        ("roles", json!(placed.roles())),
        ("data", json!(data)),
        ("data_space_group", json!(host.data_space_group.filter(|_| placed.data))),
        ("sql_listen", json!(sql)),
        ("peer_listen", json!(peer)),
        ("management_peers", json!(managers)),
    ];
    let lines: String =
        keys.iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| format!("{key} = {value}\n")).collect();
    printable::json(&lines).into_owned()
        + "# Other machines need certificates, made by quorate cert instance:\n#certificates = \"/etc/quorate/certificates\"\n"
        + &format!(
            "# For the console, and for quorate supervise:\n#http_listen = \"127.0.0.1:{}\"\n#supervisor_listen = \"ADDRESS:7530\"\n",
            7520 + place
        )
}
