//! A state machine that records every command that it applies. Like a real store without its own write-ahead log, it
//! keeps only flushed state across a restart.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_raft::{CommittedEntry, StateMachine, StateMachineError};

/// A command that consists of a number and a payload.
pub fn command(number: u64, payload: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(8 + payload.len());
    out.put_u64(number);
    out.put_slice(payload);
    out.freeze()
}

#[derive(Clone, Default)]
struct State {
    raft: Option<Bytes>,
    /// Numbers of the commands in the order in which they were applied.
    commands: Vec<u64>,
    known: HashSet<u64>,
    /// The concatenated payloads of all commands.
    payload: Vec<u8>,
}

/// Records the applied commands, leadership changes and snapshots.
pub struct RecordingMachine {
    directory: PathBuf,
    state: Mutex<State>,
    /// The terms passed to `became_leader`, with a 0 for each lost leadership.
    leaderships: Mutex<Vec<u64>>,
    /// The numbers of installed snapshots and of created checkpoints.
    installs: Mutex<u32>,
    checkpoints: Mutex<u32>,
    pub is_witness: AtomicBool,
}

impl RecordingMachine {
    /// Loads the flushed state from `directory`, or starts empty.
    pub fn open(directory: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let state = if directory.join("raft").exists() { read(directory)? } else { State::default() };
        Ok(Self {
            directory: directory.to_owned(),
            state: Mutex::new(state),
            leaderships: Mutex::default(),
            installs: Mutex::default(),
            checkpoints: Mutex::default(),
            is_witness: AtomicBool::new(false),
        })
    }

    /// The numbers of the applied commands, in order.
    pub fn commands(&self) -> Vec<u64> {
        self.state.lock().commands.clone()
    }

    pub fn contains(&self, number: u64) -> bool {
        self.state.lock().known.contains(&number)
    }

    pub fn payload(&self) -> Vec<u8> {
        self.state.lock().payload.clone()
    }

    pub fn leaderships(&self) -> Vec<u64> {
        self.leaderships.lock().clone()
    }

    pub fn installs(&self) -> u32 {
        *self.installs.lock()
    }

    pub fn checkpoints(&self) -> u32 {
        *self.checkpoints.lock()
    }
}

fn read(directory: &Path) -> io::Result<State> {
    let commands: Vec<u64> = std::fs::read(directory.join("commands"))?
        .as_chunks()
        .0
        .iter()
        .map(|bytes| u64::from_be_bytes(*bytes))
        .collect();
    let known = commands.iter().copied().collect();
    let raft = Some(std::fs::read(directory.join("raft"))?.into());
    Ok(State { raft, known, commands, payload: std::fs::read(directory.join("payload"))? })
}

/// Writes the state. The file `raft` is renamed into place last, because its presence marks the other files as valid.
fn write(directory: &Path, state: &State) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let commands: Vec<u8> = state.commands.iter().flat_map(|c| c.to_be_bytes()).collect();
    std::fs::write(directory.join("commands"), commands)?;
    std::fs::write(directory.join("payload"), &state.payload)?;
    std::fs::write(directory.join("empty"), b"")?;
    std::fs::write(directory.join("new"), state.raft.as_ref().expect("something was applied"))?;
    std::fs::rename(directory.join("new"), directory.join("raft"))
}

fn failed(error: io::Error) -> StateMachineError {
    StateMachineError(error.to_string())
}

impl StateMachine for RecordingMachine {
    fn is_witness(&self) -> bool {
        self.is_witness.load(Ordering::Relaxed)
    }

    fn raft_state(&self) -> Result<Option<Bytes>, StateMachineError> {
        Ok(self.state.lock().raft.clone())
    }

    fn apply(&self, entries: &[CommittedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, StateMachineError> {
        let mut state = self.state.lock();
        state.raft = Some(raft_state);
        let mut replies = Vec::with_capacity(entries.len());
        for entry in entries {
            let mut of_entry = Vec::with_capacity(entry.commands.len());
            for command in &entry.commands {
                let number = u64::from_be_bytes(command[..8].try_into().expect("commands begin with a number"));
                state.commands.push(number);
                state.known.insert(number);
                state.payload.extend_from_slice(&command[8..]);
                of_entry.push(Bytes::from((state.commands.len() as u64).to_be_bytes().to_vec()));
            }
            replies.push(of_entry);
        }
        Ok(replies)
    }

    fn flush(&self) -> Result<Option<Bytes>, StateMachineError> {
        let state = self.state.lock().clone();
        if state.raft.is_some() {
            write(&self.directory, &state).map_err(failed)?;
        }
        Ok(state.raft)
    }

    fn checkpoint(&self, directory: &Path) -> Result<Bytes, StateMachineError> {
        assert!(!directory.exists());
        *self.checkpoints.lock() += 1;
        let state = self.state.lock().clone();
        write(directory, &state).map_err(failed)?;
        state.raft.ok_or_else(|| StateMachineError("nothing to copy".into()))
    }

    fn install(&self, directory: &Path) -> Result<(), StateMachineError> {
        let state = read(directory).map_err(failed)?;
        write(&self.directory, &state).map_err(failed)?;
        *self.state.lock() = state;
        *self.installs.lock() += 1;
        Ok(())
    }

    fn became_leader(&self, term: u64) {
        self.leaderships.lock().push(term);
    }

    fn may_lag(&self) -> bool {
        true
    }

    fn lost_leadership(&self) {
        let mut leaderships = self.leaderships.lock();
        if leaderships.last().is_some_and(|term| *term != 0) {
            leaderships.push(0);
        }
    }
}
