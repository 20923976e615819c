//! The rows of replication slots: creating, listing, acquiring, advancing and dropping them.
//!
//! Each step is a transaction of its own. A slot names the session that uses it, and only that session may advance it,
//! so a session that takes a slot over fences the previous holder.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_replication::Lsn;
use quorate_sql_catalog::replication::{ConsumerProgress, SlotLoss, SlotStatus};
use serde::{Deserialize, Serialize};

use super::position::{Head, Position};
use super::{Feed, plugins};
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::MAX_NAME_BYTES;
use crate::session_registry::{RegistryRequest, RegistryResponse, SessionDefault, SessionToken};
use crate::settings::Settings;
use crate::storage::system_rows::{REPLICATION_SLOTS, SystemRow, decode, encode};
use crate::storage::{
    Declarations, HistoricalSnapshot, Placement, ReadMode, Scan, Transaction, current_catalog, locked_catalog,
};

/// `max_replication_slots`.
const SLOTS_MAX: usize = 100;
/// The pause between two attempts to drop a slot that is in use.
const DROP_PAUSE: Duration = Duration::from_millis(100);

/// Identifies a session, on any gateway, that holds or requests a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub gateway: u32,
    pub token: SessionToken,
    pub process_id: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Lifetime {
    Permanent,
    /// The slot is dropped when its holder's session ends.
    Temporary,
    /// The slot has no start position yet, and is dropped when its holder's session ends. Meanwhile the slot keeps
    /// change capture on, and keeps the feed's records from being removed.
    Creating,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slot {
    pub name: String,
    pub plugin: String,
    /// The [history](crate::storage::History::history_id) that the slot's positions belong to.
    pub history: u64,
    /// Where the slot's next reader starts. Never after `confirmed`.
    pub restart: Position,
    /// Transactions that commit before this LSN are not sent again.
    pub confirmed: u64,
    pub lifetime: Lifetime,
    pub loss: Option<SlotLoss>,
    /// The session that acquired the slot, which may have ended since.
    pub holder: Option<Holder>,
    pub progress: Option<ConsumerProgress>,
}

pub(crate) struct NewSlot<'a> {
    pub name: &'a str,
    pub plugin: &'a str,
    pub is_temporary: bool,
    pub holder: Holder,
}

/// All slots of a database at one moment.
pub(super) struct Overview {
    pub slots: Vec<Slot>,
    pub head: Option<Head>,
    pub history: u64,
    /// `max_slot_wal_keep_size`.
    pub bytes_max: Option<u64>,
}

pub(super) fn lost_error(name: &str, loss: SlotLoss) -> Error {
    Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("cannot read from logical replication slot \"{name}\""),
    )
    .with_detail(format!("This slot has been invalidated because {}.", loss.cause()))
    .with_hint("Drop the slot, create a new one, and copy the tables again at its snapshot.")
}

pub(super) fn in_use_error(name: &str, holder: Option<Holder>) -> Error {
    let by = holder.map_or("in another session".to_owned(), |holder| format!("for PID {}", holder.process_id));
    Error::new(SqlState::OBJECT_IN_USE, format!("replication slot \"{name}\" is active {by}"))
}

fn missing_error(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
}

fn check_name(name: &str) -> Result<(), Error> {
    let (code, fault) = match name.len() {
        0 => (SqlState::INVALID_NAME, "is too short"),
        length if length > MAX_NAME_BYTES => (SqlState::NAME_TOO_LONG, "is too long"),
        _ if name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) => return Ok(()),
        _ => (SqlState::INVALID_NAME, "contains invalid character"),
    };
    Err(Error::new(code, format!("replication slot name \"{name}\" {fault}")).with_hint(format!(
        "Replication slot names may only contain 1 to {MAX_NAME_BYTES} lower case letters, numbers, and underscores."
    )))
}

impl Slot {
    pub(super) async fn read(name: &str, mode: ReadMode, transaction: &mut dyn Transaction) -> Result<Slot, Error> {
        check_name(name).map_err(|_| missing_error(name))?;
        SystemRow::replication_slot(name).read(mode, transaction).await?.ok_or_else(|| missing_error(name))
    }

    pub(super) async fn write(&self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        SystemRow::replication_slot(&self.name).write(Some(encode(self)), transaction).await
    }

    pub(super) fn loss_in(&self, history: u64) -> Option<SlotLoss> {
        self.loss.or((self.history != history).then_some(SlotLoss::OtherHistory))
    }

    pub(super) fn retained_bytes(&self, head: Option<&Head>) -> u64 {
        head.filter(|head| head.history == self.history)
            .map_or(0, |head| head.position.lsn.saturating_sub(self.restart.lsn))
    }
}

/// The keys of all slots and of the feed's head, which every replica set has.
pub fn slot_rows() -> Range<Bytes> {
    let after_head = [&SystemRow::feed_head().key[..], &[0]].concat();
    Bytes::copy_from_slice(&key::storage_prefix(REPLICATION_SLOTS))..after_head.into()
}

/// The names of the slots that are not lost, in order, given one replica set's [`slot_rows`].
///
/// # Errors
/// If a row cannot be decoded.
pub fn valid_slot_names(mut rows: BTreeMap<Bytes, Bytes>) -> Result<Vec<String>, Error> {
    let Some(head) = rows.remove(&SystemRow::feed_head().key) else { return Ok(Vec::new()) };
    let history = decode::<Head>(&head)?.history;
    let slots = rows.values().map(|row| decode(row)).collect::<Result<Vec<Slot>, _>>()?;
    Ok(slots.into_iter().filter(|slot| slot.loss_in(history).is_none()).map(|slot| slot.name).collect())
}

impl Feed {
    /// The names of the slots that were lost with a replica set, in order.
    pub(crate) async fn slots_of_other_histories(&self) -> Result<Vec<String>, Error> {
        if !self.is_available() {
            return Ok(Vec::new());
        }
        let Overview { slots, history, .. } = self.with_retries(|| self.read_overview()).await?;
        let lost = slots.into_iter().filter(|slot| slot.loss_in(history) == Some(SlotLoss::OtherHistory));
        Ok(lost.map(|slot| slot.name).collect())
    }

    /// Reads the change feed's `Head` row in `mode`, and then the slots, the history id and the size limit.
    pub(super) async fn overview(&self, mode: ReadMode, transaction: &mut dyn Transaction) -> Result<Overview, Error> {
        let head = Head::read(mode, transaction).await?;
        let history = self.database.history().history_id(&*current_catalog(transaction).await?)?;
        let prefix = key::storage_prefix(REPLICATION_SLOTS).to_vec();
        let (mut pages, mut slots) = (Scan::of_prefix(Placement::Duplicate, prefix).pages(), Vec::new());
        while let Some(rows) = pages.next(transaction).await? {
            slots.append(&mut rows.iter().map(|row| decode(&row.value)).collect::<Result<_, _>>()?);
        }
        let defaults: Option<Vec<SessionDefault>> =
            SystemRow::defaults().read(ReadMode::Validated, transaction).await?;
        let limit =
            defaults.into_iter().flatten().filter(|it| it.role.is_none() && it.name == "max_slot_wal_keep_size");
        let settings = Settings::new("", &Vec::from_iter(limit.map(|it| (it.name, it.value))))?;
        Ok(Overview { slots, head, history, bytes_max: settings.snapshot().slot_bytes_max() })
    }

    pub(super) async fn read_overview(&self) -> Result<Overview, Error> {
        let mut transaction = self.begin_reading()?;
        let overview = self.overview(ReadMode::Validated, &mut *transaction).await?;
        transaction.commit().await.map(|()| overview)
    }

    /// Whether a session exists; `None` if its gateway does not respond.
    pub(super) async fn session_exists(&self, holder: Holder) -> Option<bool> {
        let response = self
            .database
            .gateways()
            .send_request(holder.gateway, encode(&RegistryRequest::SessionExists(holder.token)))
            .await?;
        Some(matches!(decode(&response).ok()?, RegistryResponse::Yes))
    }

    /// The rows of `pg_replication_slots`.
    pub(crate) async fn list_slots(&self) -> Result<Vec<SlotStatus>, Error> {
        if !self.is_available() {
            return Ok(Vec::new());
        }
        let overview = self.with_retries(|| self.read_overview()).await?;
        Ok(join_all(overview.slots.iter().map(|slot| self.status(slot, &overview))).await)
    }

    async fn status(&self, slot: &Slot, overview: &Overview) -> SlotStatus {
        let active = match slot.holder {
            Some(holder) if self.session_exists(holder).await == Some(true) => Some(holder.process_id),
            _ => None,
        };
        SlotStatus {
            name: slot.name.clone(),
            plugin: slot.plugin.clone(),
            is_temporary: slot.lifetime == Lifetime::Temporary,
            active,
            restart: Lsn(slot.restart.lsn),
            confirmed: Lsn(slot.confirmed),
            loss: slot.loss_in(overview.history),
            retained_bytes: slot.retained_bytes(overview.head.as_ref()),
            bytes_max: overview.bytes_max,
            progress: slot.progress,
        }
    }

    /// Creates a slot, and returns its start and a snapshot at that point. After an error or a cancellation, the caller
    /// must call [`Feed::drop_session_slots`].
    pub(crate) async fn create_slot(&self, new: &NewSlot<'_>) -> Result<(Lsn, Arc<dyn HistoricalSnapshot>), Error> {
        self.require_level()?;
        check_name(new.name)?;
        plugins::check_name(new.plugin)?;
        self.with_retries(|| self.reserve(new)).await?;
        // Repeat until nothing changes, because a table that was created meanwhile still lacks the capture flag.
        while self.with_retries(|| self.start_capture()).await? {}
        let (head, start, snapshot) = self.with_retries(|| self.end_now()).await?;
        self.with_retries(|| self.set_start(new, head.history, start)).await?;
        self.database.history().await_epoch().await?;
        Ok((Lsn(start.lsn), snapshot))
    }

    async fn reserve(&self, new: &NewSlot<'_>) -> Result<(), Error> {
        self.head().await?;
        let mut transaction = self.begin()?;
        let Overview { slots, head, .. } = self.overview(ReadMode::EXCLUSIVE, &mut *transaction).await?;
        let head = head.ok_or_else(|| Error::serialization_failure("the change feed has no head yet"))?;
        match slots.iter().find(|slot| slot.name == new.name) {
            Some(slot) if slot.lifetime == Lifetime::Creating && slot.holder == Some(new.holder) => {}
            Some(slot) if self.is_abandoned(slot).await => {}
            Some(_) => {
                let message = format!("replication slot \"{}\" already exists", new.name);
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
            None if slots.len() >= SLOTS_MAX => {
                return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "all replication slots are in use")
                    .with_hint(format!("A database can have {SLOTS_MAX}. Drop one with pg_drop_replication_slot.")));
            }
            None => {}
        }
        let slot = Slot {
            name: new.name.to_owned(),
            plugin: new.plugin.to_owned(),
            history: head.history,
            restart: head.position,
            confirmed: head.position.lsn,
            lifetime: Lifetime::Creating,
            loss: None,
            holder: Some(new.holder),
            progress: None,
        };
        slot.write(&mut *transaction).await?;
        transaction.commit().await
    }

    /// Whether a slot is temporary or unfinished, and its session has ended.
    pub(super) async fn is_abandoned(&self, slot: &Slot) -> bool {
        match slot.holder.filter(|_| slot.lifetime != Lifetime::Permanent) {
            Some(holder) => match self.session_exists(holder).await {
                Some(is_present) => !is_present,
                None => self.database.gateways().is_presumed_dead(holder.gateway).await,
            },
            None => false,
        }
    }

    /// Sets the tables' change capture flags to `is_on` in a new transaction, and returns it uncommitted; `None` if no
    /// flag has to change. Like other DDL, the transaction waits for open writers.
    pub(super) async fn set_capture(&self, is_on: bool) -> Result<Option<Box<dyn Transaction>>, Error> {
        let mut transaction = self.begin()?;
        let Some(new) = locked_catalog(&mut *transaction, &[]).await?.with_capture(is_on) else { return Ok(None) };
        transaction.statement().declare(Declarations { yields_to_writers: true, ..Default::default() });
        transaction.catalog().alter(Arc::new(new)).await?;
        Ok(Some(transaction))
    }

    /// Turns change capture on. Returns whether the catalog had to be changed.
    async fn start_capture(&self) -> Result<bool, Error> {
        let Some(transaction) = self.set_capture(true).await? else { return Ok(false) };
        transaction.commit().await.map(|()| true)
    }

    async fn set_start(&self, new: &NewSlot<'_>, history: u64, start: Position) -> Result<(), Error> {
        let mut transaction = self.begin()?;
        let slot = Slot::read(new.name, ReadMode::EXCLUSIVE, &mut *transaction).await?;
        if let Some(loss) = slot.loss_in(history) {
            return Err(lost_error(new.name, loss));
        }
        if slot.holder.is_some_and(|holder| holder != new.holder) {
            return Err(in_use_error(new.name, slot.holder));
        }
        let lifetime = if new.is_temporary { Lifetime::Temporary } else { Lifetime::Permanent };
        let holder = new.is_temporary.then_some(new.holder);
        Slot { restart: start, confirmed: start.lsn, lifetime, holder, ..slot }.write(&mut *transaction).await?;
        transaction.commit().await
    }

    /// Returns a slot and the current history id, or fails if another session uses the slot. A permanent slot is free
    /// as soon as its holder's gateway stops responding.
    async fn available_slot(&self, name: &str, caller: Holder) -> Result<(Slot, u64), Error> {
        self.require_level().map_err(|_| missing_error(name))?;
        let Overview { slots, history, .. } = self.read_overview().await?;
        let slot = slots.into_iter().find(|slot| slot.name == name).ok_or_else(|| missing_error(name))?;
        match slot.holder.filter(|holder| *holder != caller) {
            Some(_) if self.is_abandoned(&slot).await => Err(missing_error(name)),
            Some(holder) if slot.lifetime != Lifetime::Permanent || self.session_exists(holder).await == Some(true) => {
                Err(in_use_error(name, slot.holder))
            }
            _ => Ok((slot, history)),
        }
    }

    /// A slot that `caller` may read from.
    pub(super) async fn readable_slot(&self, name: &str, caller: Holder) -> Result<Slot, Error> {
        let (slot, history) = self.available_slot(name, caller).await?;
        match slot.loss_in(history) {
            Some(loss) => Err(lost_error(name, loss)),
            None if slot.lifetime == Lifetime::Creating => Err(missing_error(name)),
            None => Ok(slot),
        }
    }

    /// Replaces or deletes a slot's row. Returns false if the stored row is neither `old` nor `new`.
    pub(super) async fn replace_slot(&self, old: &Slot, new: Option<&Slot>) -> Result<bool, Error> {
        let mut transaction = self.begin()?;
        let row = SystemRow::replication_slot(&old.name);
        let stored: Option<Slot> = row.read(ReadMode::EXCLUSIVE, &mut *transaction).await?;
        if stored.as_ref() != Some(old) {
            // An earlier attempt with an unknown outcome may have stored `new` already.
            return Ok(stored.as_ref() == new);
        }
        row.write(new.map(encode), &mut *transaction).await?;
        transaction.commit().await.map(|()| true)
    }

    /// Makes `holder` the only session that may use a slot.
    pub(super) async fn acquire(&self, name: &str, holder: Holder) -> Result<Slot, Error> {
        loop {
            let old = self.with_retries(|| self.readable_slot(name, holder)).await?;
            let progress = ConsumerProgress { positions: [0; 4], replied: None, is_caught_up: false };
            let new = Slot { holder: Some(holder), progress: Some(progress), ..old.clone() };
            if self.with_retries(|| self.replace_slot(&old, Some(&new))).await? {
                return Ok(new);
            }
        }
    }

    /// Drops a slot. Fails with 42704 if it does not exist. If another session uses the slot, waits for that session if
    /// `waits` is set, and otherwise fails with 55006.
    pub(crate) async fn drop_slot(&self, name: &str, caller: Holder, waits: bool) -> Result<(), Error> {
        loop {
            match self.with_retries(|| self.available_slot(name, caller)).await {
                Ok((slot, _)) if self.with_retries(|| self.replace_slot(&slot, None)).await? => return Ok(()),
                Err(error) if !waits || error.code != SqlState::OBJECT_IN_USE => return Err(error),
                _ => self.timer.sleep(DROP_PAUSE).await,
            }
        }
    }

    /// Drops the slots that a session has not finished creating, and with `is_ending` its temporary ones too.
    pub(crate) async fn drop_session_slots(&self, holder: Holder, is_ending: bool) -> Result<(), Error> {
        let ends =
            |slot: &&Slot| slot.lifetime == Lifetime::Creating || (is_ending && slot.lifetime == Lifetime::Temporary);
        let slots = self.with_retries(|| self.read_overview()).await?.slots;
        for slot in Vec::from_iter(slots.iter().filter(|slot| slot.holder == Some(holder)).filter(ends)) {
            self.with_retries(|| self.replace_slot(slot, None)).await?;
        }
        Ok(())
    }
}
