//! The management group's state machine: the model, kept in memory and written to one file when it is flushed.
//!
//! The Raft log is the write-ahead log: after a crash the file is read, and the log is applied from there. The model is
//! small, so the file is replaced atomically as a whole.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_files::remedy;
use quorate_files::replace_file;
use quorate_management::{Command, Model, Refused, Reply};
use quorate_raft::{CommittedEntry, StateMachine, StateMachineError};
use quorate_sql::audit::{AuditEntry, AuditEvent};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::instance::audit::AuditFile;

const FILE: &str = "state";

#[derive(Serialize, Deserialize)]
struct StateFile {
    raft_state: Vec<u8>,
    model: Vec<u8>,
}

/// The state machine. Readers get the model through [`ManagementMachine::watch`].
pub struct ManagementMachine {
    directory: PathBuf,
    /// Locked while the file is replaced, and before `state`, because an apply must not wait for the disk. False after
    /// [`ManagementMachine::close`], when the directory may belong to another member.
    writing: Mutex<bool>,
    state: Mutex<State>,
    model: watch::Sender<Arc<Model>>,
    /// The audit log, which gets each event before the file does. A replay after a crash may repeat an entry.
    audit: AuditFile,
}

struct State {
    raft_state: Option<Bytes>,
    model: Model,
}

impl ManagementMachine {
    /// Reads the state in `directory`, which is created if it is missing.
    pub fn open(directory: &Path, audit: AuditFile) -> Result<Self, StateMachineError> {
        std::fs::create_dir_all(directory).map_err(|e| failed(directory, &e))?;
        let state = read(directory)?;
        let model = watch::channel(Arc::new(state.model.clone())).0;
        Ok(Self { directory: directory.to_owned(), writing: Mutex::new(true), state: Mutex::new(state), model, audit })
    }

    /// Records the events of the changes after sequence `before`.
    fn audit_events(&self, model: &Model, before: u64) {
        for event in model.events.range(model.events.partition_point(|event| event.sequence <= before)..) {
            let entry = AuditEntry { event: AuditEvent::Grid, detail: Some(&event.text), ..AuditEntry::default() };
            self.audit.record_at(event.at_ms, &entry);
        }
    }

    /// No flush writes anything once this returns, not even one that started earlier.
    pub fn close(&self) {
        *self.writing.lock() = false;
    }

    /// Watches the model as it is applied here.
    pub fn watch(&self) -> watch::Receiver<Arc<Model>> {
        self.model.subscribe()
    }
}

impl State {
    fn stored(&self) -> StateFile {
        StateFile { raft_state: self.raft_state.clone().unwrap_or_default().to_vec(), model: self.model.encode() }
    }
}

fn write(directory: &Path, stored: &StateFile) -> Result<(), StateMachineError> {
    let bytes = postcard::to_vec(stored).map_err(|e| failed(directory, &e))?;
    replace_file(&directory.join(FILE), &bytes).map_err(|e| failed(directory, &format!("{e:#}")))
}

fn read(directory: &Path) -> Result<State, StateMachineError> {
    let path = directory.join(FILE);
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(State { raft_state: None, model: Model::default() });
        }
        Err(error) => return Err(failed(&path, &format!("{error}{}", remedy(&error)))),
    };
    let stored: StateFile = postcard::from_bytes(&bytes).map_err(|e| failed(&path, &e))?;
    let model = Model::decode(&stored.model).map_err(|e| failed(&path, &e))?;
    let raft_state = (!stored.raft_state.is_empty()).then(|| stored.raft_state.into());
    Ok(State { raft_state, model })
}

fn failed(path: &Path, error: &dyn std::fmt::Display) -> StateMachineError {
    StateMachineError(format!("management state {}: {error}", path.display()))
}

/// Decodes the reply to an applied command.
pub fn decode_reply(bytes: &[u8]) -> Result<Result<Reply, Refused>, String> {
    serde_json::from_slice(bytes).map_err(|e| e.to_string())
}

impl StateMachine for ManagementMachine {
    fn raft_state(&self) -> Result<Option<Bytes>, StateMachineError> {
        Ok(self.state.lock().raft_state.clone())
    }

    fn apply(&self, entries: &[CommittedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, StateMachineError> {
        let mut state = self.state.lock();
        let before = state.model.sequence;
        let mut replies = Vec::with_capacity(entries.len());
        for entry in entries {
            let mut responses = Vec::with_capacity(entry.commands.len());
            for command in &entry.commands {
                let command = Command::decode(command).map_err(|e| failed(&self.directory, &e))?;
                let result = state.model.apply(&command);
                tracing::debug!(?command, ?result, "management command applied");
                responses.push(Bytes::from(serde_json::to_vec(&result).map_err(|e| failed(&self.directory, &e))?));
            }
            replies.push(responses);
        }
        state.raft_state = Some(raft_state);
        if state.model.sequence != before {
            self.audit_events(&state.model, before);
            self.model.send_replace(Arc::new(state.model.clone()));
        }
        Ok(replies)
    }

    fn flush(&self) -> Result<Option<Bytes>, StateMachineError> {
        let writing = self.writing.lock();
        let (raft_state, stored) = {
            let state = self.state.lock();
            (state.raft_state.clone(), state.stored())
        };
        if *writing && raft_state.is_some() {
            self.audit.flush();
            write(&self.directory, &stored)?;
        }
        Ok(raft_state)
    }

    fn checkpoint(&self, directory: &Path) -> Result<Bytes, StateMachineError> {
        std::fs::create_dir_all(directory).map_err(|e| failed(directory, &e))?;
        let (raft_state, stored) = {
            let state = self.state.lock();
            (state.raft_state.clone(), state.stored())
        };
        write(directory, &stored)?;
        raft_state.ok_or_else(|| failed(directory, &"nothing was applied yet"))
    }

    fn install(&self, directory: &Path) -> Result<(), StateMachineError> {
        let _writing = self.writing.lock();
        let mut state = self.state.lock();
        let before = std::mem::replace(&mut *state, read(directory)?).model.sequence;
        self.audit_events(&state.model, before);
        write(&self.directory, &state.stored())?;
        self.model.send_replace(Arc::new(state.model.clone()));
        Ok(())
    }

    fn became_leader(&self, term: u64) {
        tracing::info!(term, "this instance is the active management instance");
    }

    fn lost_leadership(&self) {}
}
