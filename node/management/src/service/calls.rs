//! The gRPC methods: the command or query behind each, and how it is forwarded.

use quorate_levels::Feature;
use quorate_proto::admin::{self as pb, AdminClient};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status as GrpcStatus};
use tracing::info;

use super::admin::{AdminService, Routed, forwarded_change, loaded};
use super::examine::examine;
use super::live::LiveView;
use super::port::PortError;
use super::refusal::refusal;
use super::{instance_query, status, upgrade, verification, versions};
use crate::commands::validation::require_level;
use crate::commands::{Command, Refused, distribution, durability};
use crate::model::Model;
use crate::model::disconnect::DisconnectMode;
use crate::model::lifecycle::Target;

/// Why the upgrade status is not available yet.
const OLD_MANAGER: &str =
    "the active management instance runs an older version that has no gridUpgrade: upgrade that instance too";

#[tonic::async_trait]
impl pb::Admin for AdminService {
    async fn grid_create(
        &self,
        request: Request<pb::GridCreateRequest>,
    ) -> Result<Response<pb::GridCreateReply>, GrpcStatus> {
        let pb::GridCreateRequest { name, k } = request.into_inner();
        if let Some(grid) = self.port.last_known().and_then(|model| model.grid.clone()) {
            return Err(refusal(PortError::Refused(Refused::GridExists(grid.name))));
        }
        // Validate first, so that no instance is bound to a grid that cannot be created.
        crate::commands::validation::check_grid(&name, k).map_err(|refused| refusal(PortError::Refused(refused)))?;
        let made = self.port.create_grid(name, k).await.map_err(refusal)?;
        let model = self.wait_until_all_up(made).await;
        let shown =
            status::grid_display(&model, &self.port.live()).map_err(|refused| refusal(PortError::Refused(refused)))?;
        info!(grid = shown.name, uuid = shown.uuid, "grid created");
        Ok(Response::new(pb::GridCreateReply {
            name: shown.name,
            uuid: shown.uuid,
            k: shown.k,
            instances: shown.instances,
        }))
    }

    async fn grid_secure(
        &self,
        request: Request<pb::GridSecureRequest>,
    ) -> Result<Response<pb::GridSecureReply>, GrpcStatus> {
        self.secure(request).await
    }

    async fn grid_revoke(
        &self,
        request: Request<pb::GridRevokeRequest>,
    ) -> Result<Response<pb::GridRevokeReply>, GrpcStatus> {
        self.revoke(request).await
    }

    async fn grid_display(
        &self,
        request: Request<pb::GridDisplayRequest>,
    ) -> Result<Response<pb::GridDisplayReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.grid_display(request).await };
        self.read_or_stale(request, status::grid_display, there, |reply, stale| reply.stale = Some(stale)).await
    }

    async fn grid_identity(
        &self,
        _: Request<pb::GridIdentityRequest>,
    ) -> Result<Response<pb::GridIdentityReply>, GrpcStatus> {
        let model = self.port.local_model().map_err(refusal)?;
        let grid = model.grid.as_ref().ok_or_else(|| refusal(PortError::Refused(Refused::NoGrid)))?;
        Ok(Response::new(pb::GridIdentityReply { name: grid.name.clone(), uuid: grid.uuid.to_string() }))
    }

    async fn grid_events(
        &self,
        request: Request<pb::GridEventsRequest>,
    ) -> Result<Response<pb::GridEventsReply>, GrpcStatus> {
        let last = request.get_ref().last;
        let answer = |model: &Model, live: &LiveView| status::grid_events(model, live, last);
        let there = |mut client: AdminClient<Channel>, request| async move { client.grid_events(request).await };
        self.read_or_stale(request, answer, there, |reply, stale| reply.stale = Some(stale)).await
    }

    async fn grid_options(
        &self,
        request: Request<pb::GridOptionsRequest>,
    ) -> Result<Response<pb::GridOptionsReply>, GrpcStatus> {
        let wanted = *request.get_ref();
        let here = || async {
            self.port.read().await?.grid.as_ref().ok_or(Refused::NoGrid)?;
            if wanted != pb::GridOptionsRequest::default() {
                // Older members could not decode the command, so it must not reach their logs.
                require_level("A grid option", Feature::GridOptions.level(), self.port.read().await?.level)?;
                let (enforces_settings, at_ms) = (wanted.enforce_settings, self.port.now_ms());
                let rebuild_after = wanted.rebuild_after_seconds;
                self.propose_and_propagate(Command::GridOptions { enforces_settings, rebuild_after, at_ms }).await?;
            }
            let options = self.port.read().await?.options;
            Ok(pb::GridOptionsReply {
                enforce_settings: options.enforces_settings,
                rebuild_after_seconds: options.rebuild_after,
            })
        };
        let there = |mut client: AdminClient<Channel>, request| async move {
            client.grid_options(request).await.map_err(|status| match status.code() {
                Code::Unimplemented => refusal(PortError::Failed(OLD_MANAGER.to_owned())),
                _ => status,
            })
        };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }

    async fn grid_upgrade(
        &self,
        request: Request<pb::GridUpgradeRequest>,
    ) -> Result<Response<pb::GridUpgradeReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move {
            client.grid_upgrade(request).await.map_err(|status| match status.code() {
                Code::Unimplemented => refusal(PortError::Failed(OLD_MANAGER.to_owned())),
                _ => status,
            })
        };
        if !request.get_ref().finalize {
            let stale = |reply: &mut pb::GridUpgradeReply, stale| reply.stale = Some(stale);
            return self.read_or_stale(request, upgrade::upgrade_status, there, stale).await;
        }
        let finalize = || async {
            let model = self.port.read().await?;
            if let Some(level) = upgrade::next_level(&model, &self.port.live()).map_err(PortError::Refused)? {
                self.propose_and_propagate(Command::FinalizeUpgrade { level, at_ms: self.port.now_ms() }).await?;
                info!(feature_level = level, "upgrade finalized");
            }
            if let Some(is_auto) = request.get_ref().auto_placement {
                require_level("The option PLACEMENT", Feature::HomePlacement.level(), self.port.read().await?.level)?;
                self.propose_and_propagate(Command::DefaultPlacement { is_auto, at_ms: self.port.now_ms() }).await?;
            }
            let model = self.port.read().await?;
            upgrade::upgrade_status(&model, &self.port.live()).map_err(PortError::Refused)
        };
        match self.route(&request, finalize, there).await {
            Ok(Routed::Local(reply)) => Ok(Response::new(reply)),
            Ok(Routed::Forwarded(answer)) => answer,
            Err(error) => Err(refusal(error)),
        }
    }

    async fn mgmt_status(
        &self,
        _request: Request<pb::MgmtStatusRequest>,
    ) -> Result<Response<pb::MgmtStatusReply>, GrpcStatus> {
        let poll = self.stable_poll().await.map_err(refusal)?;
        Ok(Response::new(examine(&poll, self.port.now_ms())))
    }

    async fn mgmt_active_switch(
        &self,
        request: Request<pb::MgmtChangeRequest>,
    ) -> Result<Response<pb::MgmtChangeReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.mgmt_active_switch(request).await };
        self.change_managers(request, |args| self.active_switch(args), there).await
    }

    async fn mgmt_standby_start(
        &self,
        request: Request<pb::MgmtChangeRequest>,
    ) -> Result<Response<pb::MgmtChangeReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.mgmt_standby_start(request).await };
        self.change_managers(request, |args| self.standby_start(args), there).await
    }

    async fn mgmt_standby_stop(
        &self,
        request: Request<pb::MgmtChangeRequest>,
    ) -> Result<Response<pb::MgmtChangeReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.mgmt_standby_stop(request).await };
        self.change_managers(request, |args| self.standby_stop(args), there).await
    }

    async fn mgmt_active_start(
        &self,
        request: Request<pb::MgmtActiveStartRequest>,
    ) -> Result<Response<pb::MgmtChangeReply>, GrpcStatus> {
        self.active_start(request.get_ref().force).await.map(Response::new).map_err(refusal)
    }

    async fn instance_stop(
        &self,
        request: Request<pb::InstanceStopRequest>,
    ) -> Result<Response<pb::InstanceStopReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.instance_stop(request).await };
        self.on_active(&request, || self.stop(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn model_change(
        &self,
        request: Request<pb::ModelChangeRequest>,
    ) -> Result<Response<pb::TopologyReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.model_change(request).await };
        self.on_active(&request, || self.change_model(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn model_show(
        &self,
        request: Request<pb::ModelShowRequest>,
    ) -> Result<Response<pb::ModelShowReply>, GrpcStatus> {
        let args = *request.get_ref();
        let answer = |model: &Model, live: &LiveView| versions::show(model, &args, live);
        let there = |mut client: AdminClient<Channel>, request| async move { client.model_show(request).await };
        self.read_or_stale(request, answer, there, |reply, stale| reply.stale = Some(stale)).await
    }

    async fn failover_log(
        &self,
        request: Request<pb::FailoverLogRequest>,
    ) -> Result<Response<pb::FailoverLogReply>, GrpcStatus> {
        let model = self.port.local_model().map_err(refusal)?;
        Ok(Response::new(crate::service::failovers::log(&*self.port, &model, request.get_ref().last).await))
    }

    async fn config_check(
        &self,
        _: Request<pb::ConfigCheckRequest>,
    ) -> Result<Response<pb::ConfigCheckReply>, GrpcStatus> {
        let model = self.port.local_model().map_err(refusal)?;
        Ok(Response::new(self.port.check_configurations(&model).await))
    }

    async fn db_switch(
        &self,
        request: Request<pb::DbSwitchRequest>,
    ) -> Result<Response<pb::DbSwitchReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_switch(request).await };
        self.on_active(&request, || self.switch(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn grid_balance(
        &self,
        request: Request<pb::GridBalanceRequest>,
    ) -> Result<Response<pb::TopologyReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.grid_balance(request).await };
        self.on_active(&request, || self.balance(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn db_create(
        &self,
        request: Request<pb::DbCreateRequest>,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let pb::DbCreateRequest { database, replica_sets, instance, isolation, auto_placement, hash_placement } =
            request.get_ref().clone();
        let isolation = match isolation.as_deref() {
            None | Some("serializable") => None,
            Some("repeatableRead") => Some(crate::model::Isolation::RepeatableRead),
            Some("readCommitted") => Some(crate::model::Isolation::ReadCommitted),
            Some(_) => {
                return Err(GrpcStatus::invalid_argument(
                    "isolation must be serializable, repeatableRead or readCommitted",
                ));
            }
        };
        let command = |at_ms| match &instance {
            None => {
                let takes_default = !hash_placement && replica_sets.is_none();
                let is_default_auto = self.port.last_known().is_some_and(|model| model.has_auto_placement);
                let auto_placement = auto_placement || (takes_default && is_default_auto);
                Command::CreateDatabase { name: database.clone(), replica_sets, isolation, auto_placement, at_ms }
            }
            Some(instance) => Command::CreateElements { name: database.clone(), instance: instance.clone(), at_ms },
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_create(request).await };
        // Before it is proposed, since an older manager would ignore the option and create the database.
        let allowed = || async {
            if auto_placement {
                require_level("The option PLACEMENT", Feature::HomePlacement.level(), self.port.read().await?.level)?;
            }
            Ok(())
        };
        self.change_if(request, (database.clone(), instance.clone()), allowed, command, there).await
    }

    async fn db_load(&self, request: Request<pb::DbLoadRequest>) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let pb::DbLoadRequest { database, instance } = request.get_ref().clone();
        let command = |at_ms| Command::LoadDatabase { name: database.clone(), instance: instance.clone(), at_ms };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_load(request).await };
        self.change(request, (database.clone(), instance.clone()), command, there).await
    }

    async fn db_durability(
        &self,
        request: Request<pb::DbDurabilityRequest>,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let pb::DbDurabilityRequest { database, durability } = request.get_ref().clone();
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_durability(request).await };
        let change = durability::Change::Set(durability);
        let command = |at_ms| Command::Durability { name: database.clone(), change, at_ms };
        // The command must not reach the log if it is refused, because another manager may run an older binary.
        let allowed = || async { Ok(Model::clone(&*self.port.read().await?).apply(&command(0)).map(drop)?) };
        self.change_if(request, (database.clone(), None), allowed, command, there).await
    }

    async fn db_open(&self, request: Request<pb::DbOpenRequest>) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let database = request.get_ref().database.clone();
        let command = |at_ms| Command::OpenDatabase { name: database.clone(), at_ms };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_open(request).await };
        self.change(request, (database.clone(), None), command, there).await
    }

    async fn db_close(&self, request: Request<pb::DbCloseRequest>) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let database = request.get_ref().database.clone();
        let command = |at_ms| Command::CloseDatabase { name: database.clone(), at_ms };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_close(request).await };
        self.change(request, (database.clone(), None), command, there).await
    }

    async fn db_unload(
        &self,
        request: Request<pb::DbUnloadRequest>,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let pb::DbUnloadRequest { database, force } = request.get_ref().clone();
        let command = |at_ms| Command::UnloadDatabase { name: database.clone(), force, at_ms };
        let allowed = || async {
            let known = self.port.last_known();
            let target = known.and_then(|model| model.database(&database).map(|database| database.target));
            // An open database is refused for being open, which is the first thing to change.
            if force || target.is_none_or(|target| target == Target::Open) {
                return Ok(());
            }
            match self.port.sessions(&database).await? {
                0 => Ok(()),
                sessions => Err(PortError::Refused(Refused::HasSessions { name: database.clone(), sessions })),
            }
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_unload(request).await };
        self.change_if(request, (database.clone(), None), allowed, command, there).await
    }

    async fn db_destroy(
        &self,
        request: Request<pb::DbDestroyRequest>,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let pb::DbDestroyRequest { database, instance } = request.get_ref().clone();
        let command = |at_ms| match &instance {
            None => Command::DestroyDatabase { name: database.clone(), at_ms },
            Some(instance) => Command::DestroyElements { name: database.clone(), instance: instance.clone(), at_ms },
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_destroy(request).await };
        self.change(request, (database.clone(), instance.clone()), command, there).await
    }

    async fn db_disconnect(
        &self,
        request: Request<pb::DbDisconnectRequest>,
    ) -> Result<Response<pb::DbChangeReply>, GrpcStatus> {
        let pb::DbDisconnectRequest { database, mode } = request.get_ref().clone();
        let known = [DisconnectMode::Transactional, DisconnectMode::Immediate, DisconnectMode::Abort];
        let Some(mode) = known.into_iter().find(|known| known.as_str() == mode) else {
            return Err(refusal(PortError::Refused(Refused::WrongMode(mode))));
        };
        let command = |at_ms| Command::DisconnectDatabase { name: database.clone(), mode, at_ms };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_disconnect(request).await };
        self.change(request, (database.clone(), None), command, there).await
    }

    async fn db_disconnect_status(
        &self,
        request: Request<pb::DbDisconnectStatusRequest>,
    ) -> Result<Response<pb::DbDisconnectStatusReply>, GrpcStatus> {
        let name = request.get_ref().database.clone();
        let here = || async {
            let model = self.port.read().await?;
            instance_query::disconnect_status(&model, &name, self.port.now_ms())
        };
        let there =
            |mut client: AdminClient<Channel>, request| async move { client.db_disconnect_status(request).await };
        self.on_active(&request, here, there).await
    }

    async fn db_connections(
        &self,
        request: Request<pb::DbConnectionsRequest>,
    ) -> Result<Response<pb::DbConnectionsReply>, GrpcStatus> {
        let pb::DbConnectionsRequest { database: name, holdings, answer_max } = request.get_ref().clone();
        let here = || async {
            let model = self.port.read().await?;
            let reply = instance_query::connections(&*self.port, &model, &name).await?;
            let reply = if holdings { instance_query::with_locks(&*self.port, &model, reply).await? } else { reply };
            Ok(instance_query::truncate(reply, answer_max))
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_connections(request).await };
        self.on_active(&request, here, there).await
    }

    async fn db_details(
        &self,
        request: Request<pb::DbDetailsRequest>,
    ) -> Result<Response<pb::DbDetailsReply>, GrpcStatus> {
        let name = request.get_ref().database.clone();
        let here = || async { instance_query::details(&*self.port, &*self.port.read().await?, &name).await };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_details(request).await };
        self.on_active(&request, here, there).await
    }

    async fn xact_rollback(
        &self,
        request: Request<pb::XactRollbackRequest>,
    ) -> Result<Response<pb::XactRollbackReply>, GrpcStatus> {
        let pb::XactRollbackRequest { database, transaction } = request.get_ref().clone();
        let here = || async {
            instance_query::roll_back(&*self.port, &*self.port.read().await?, &database, &transaction).await
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.xact_rollback(request).await };
        self.on_active(&request, here, there).await
    }

    async fn db_status(
        &self,
        request: Request<pb::DbStatusRequest>,
    ) -> Result<Response<pb::DbStatusReply>, GrpcStatus> {
        let database = request.get_ref().database.clone();
        let outages = self.outages(database.as_deref()).await;
        let answer = |model: &Model, live: &LiveView| {
            let databases = status::statuses(model, database.as_deref(), live, &outages)?;
            Ok(pb::DbStatusReply { databases, stale: None, warnings: status::warnings(model, live) })
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_status(request).await };
        self.read_or_stale(request, answer, there, |reply, stale| reply.stale = Some(stale)).await
    }

    async fn db_distribute(
        &self,
        request: Request<pb::DbDistributeRequest>,
    ) -> Result<Response<pb::DbDistributeReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_distribute(request).await };
        let here = || async { self.with_backup_advice(self.distribute(request.get_ref()).await?).await };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }

    async fn db_revive(
        &self,
        request: Request<pb::DbReviveRequest>,
    ) -> Result<Response<pb::DbDistributeReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_revive(request).await };
        let here = || async { self.with_backup_advice(self.revive(request.get_ref()).await?).await };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }

    async fn db_epochs(
        &self,
        request: Request<pb::DbEpochsRequest>,
    ) -> Result<Response<pb::DbEpochsReply>, GrpcStatus> {
        let name = request.get_ref().database.clone();
        let here =
            || async { self.port.epochs(loaded(&*self.port.read().await?, &name)?).await.map_err(PortError::Failed) };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_epochs(request).await };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }

    async fn db_backup(
        &self,
        request: Request<pb::DbBackupRequest>,
    ) -> Result<Response<pb::DbBackupReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_backup(request).await };
        self.on_active(&request, || self.backup(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn db_restore(
        &self,
        request: Request<pb::DbRestoreRequest>,
    ) -> Result<Response<pb::DbBackupReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_restore(request).await };
        self.on_active(&request, || self.restore(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn db_standby(
        &self,
        request: Request<pb::DbStandbyRequest>,
    ) -> Result<Response<pb::DbStandbyReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_standby(request).await };
        self.on_active(&request, || self.standby(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn db_backup_delete(
        &self,
        request: Request<pb::DbBackupDeleteRequest>,
    ) -> Result<Response<pb::DbBackupReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_backup_delete(request).await };
        self.on_active(&request, || self.delete_backups(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn grid_restore(
        &self,
        request: Request<pb::GridRestoreRequest>,
    ) -> Result<Response<pb::GridRestoreReply>, GrpcStatus> {
        let there = |mut client: AdminClient<Channel>, request| async move { client.grid_restore(request).await };
        self.on_active(&request, || self.restore_grid(request.get_ref()), there).await.map_err(forwarded_change)
    }

    async fn db_orphans(
        &self,
        request: Request<pb::DbOrphansRequest>,
    ) -> Result<Response<pb::DbOrphansReply>, GrpcStatus> {
        let pb::DbOrphansRequest { database: name, delete } = request.get_ref().clone();
        let here = || async {
            let model = self.port.read().await?;
            let database = loaded(&model, &name)?;
            let foreign_keys = self.port.orphans(database, delete).await.map_err(PortError::Failed)?;
            if database.distribution.history.orphans.is_some() {
                let left = if delete { 0 } else { foreign_keys.iter().map(|key| key.rows).sum() };
                let change = distribution::Change::Orphans(left);
                self.port
                    .propose(Command::Distribute { name: name.clone(), change, at_ms: self.port.now_ms() })
                    .await??;
            }
            Ok(pb::DbOrphansReply {
                database: name.clone(),
                as_of_ms: self.port.now_ms(),
                deleted: delete,
                foreign_keys,
            })
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_orphans(request).await };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }

    async fn db_advise(
        &self,
        request: Request<pb::DbAdviseRequest>,
    ) -> Result<Response<pb::DbAdviseReply>, GrpcStatus> {
        let pb::DbAdviseRequest { database: name, replica_sets } = request.get_ref().clone();
        if replica_sets.is_some_and(|sets| !(1..=crate::model::SLOTS).contains(&(sets as usize))) {
            return Err(GrpcStatus::invalid_argument("the number of replica sets must be from 1 to 4096"));
        }
        let sets = replica_sets.and_then(|sets| std::num::NonZeroU16::new(sets.try_into().ok()?));
        let here = || async {
            let model = self.port.read().await?;
            let database = loaded(&model, &name)?;
            let advice = self.port.advise(database, sets).await.map_err(PortError::Failed)?;
            let obstacle = match sets.map_or(database.sets.len(), |sets| sets.get().into()) {
                _ if model.level < quorate_levels::Feature::HomePlacement.level() => "Advice needs feature level 4",
                1 => "Advice needs several replica sets",
                _ => "",
            };
            let (obstacle, as_of_ms) = (obstacle.to_owned(), self.port.now_ms());
            Ok(pb::DbAdviseReply { database: name.clone(), as_of_ms, obstacle, ..advice })
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_advise(request).await };
        self.on_active(&request, here, there).await
    }

    async fn db_verify(
        &self,
        request: Request<pb::DbVerifyRequest>,
    ) -> Result<Response<pb::DbVerifyReply>, GrpcStatus> {
        let name = request.get_ref().database.clone();
        let here = || async {
            let model = self.port.read().await?;
            let database = loaded(&model, &name)?;
            let replicas = self.verifications.begin_phase(&name, "replicas");
            let hashes =
                self.port.verify(&model, database, request.get_ref(), &|fraction| replicas.report(fraction)).await?;
            let mut reply = verification::verification(&model, database, &hashes, self.port.now_ms());
            if reply.identical {
                let indexes = self.verifications.begin_phase(&name, "indexes");
                match self.port.verify_indexes(database, &|fraction| indexes.report(fraction)).await {
                    Ok(indexes) => reply.indexes = indexes,
                    Err(why) => reply.indexes_message = why,
                }
            }
            Ok(reply)
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_verify(request).await };
        self.on_active(&request, here, there).await
    }

    async fn db_verify_progress(
        &self,
        request: Request<pb::DbVerifyRequest>,
    ) -> Result<Response<pb::DbVerifyProgressReply>, GrpcStatus> {
        // The read succeeds only at the active manager, which is where verifications run.
        let here =
            || async { self.port.read().await.map(|_| self.verifications.progress(&request.get_ref().database)) };
        let there = |mut client: AdminClient<Channel>, request| async move { client.db_verify_progress(request).await };
        self.on_active(&request, here, there).await
    }
}
