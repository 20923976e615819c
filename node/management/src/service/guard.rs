//! Authorization of admin commands, and the audit log.
//!
//! Every request passes here before the service sees it. The list below must name every gRPC method, or this does not
//! compile. The server identifies the caller by a [`Caller`] in the request's extensions; a request without one is
//! refused.

use std::sync::Arc;

use quorate_proto::{self as proto, admin as pb};
use serde::Serialize;
use serde_json::json;
use tonic::{Code, Request, Response, Status as GrpcStatus};

use super::admin::AdminService;
use super::caller::{AccessLevel, Caller, ON_BEHALF_OF};
use super::port::Port;

/// The error number for insufficient privileges.
const NOT_PERMITTED: u32 = 72;

/// Bytes of a request that the audit log shows.
const AUDITED_BYTES_MAX: usize = 16 << 10;

/// The admin service with authorization.
pub struct AuthorizedService(AdminService);

impl AuthorizedService {
    /// Creates the service of one instance.
    pub fn new(port: Arc<dyn Port>) -> Self {
        Self(AdminService::new(port))
    }

    async fn guard<Q: Serialize, T, F: Future<Output = Result<Response<T>, GrpcStatus>>>(
        &self,
        (command, is_read_only): (&str, bool),
        mut request: Request<Q>,
        serve: impl FnOnce(Request<Q>) -> F,
    ) -> Result<Response<T>, GrpcStatus> {
        let nobody = || Caller { name: "nobody".to_owned(), access_level: AccessLevel::None, credential: None };
        let mut caller = request.extensions().get::<Caller>().cloned().unwrap_or_else(nobody);
        let named = request.metadata().get_bin(ON_BEHALF_OF).and_then(|name| name.to_bytes().ok());
        let named = named.filter(|_| caller.access_level == AccessLevel::Instance);
        let holds = |caller: &Caller| {
            caller.credential.as_ref().is_none_or(|credential| self.0.port.accepts_credential(credential))
        };
        let (mut still_holds, mut via) = (holds(&caller), None);
        if let Some((name, credential)) = named.and_then(|named| serde_json::from_slice(&named).ok()) {
            via = Some(
                std::mem::replace(&mut caller, Caller { name, access_level: AccessLevel::Operator, credential }).name,
            );
            still_holds &= holds(&caller);
        }
        let is_allowed = still_holds
            && caller.access_level >= if is_read_only { AccessLevel::Viewer } else { AccessLevel::Operator };
        if is_allowed && is_read_only {
            request.extensions_mut().insert(caller);
            return serve(request).await;
        }
        let mut said = json!(request.get_ref());
        if let Some(fields) = said.as_object_mut() {
            fields.remove("verifier");
            // A refused location may have credentials anywhere in it.
            if let Some(location) =
                fields.get_mut("location").filter(|url| url.as_str().is_some_and(|url| url.contains(['@', '?'])))
            {
                let url = location.as_str().and_then(|url| url.split('?').next()).unwrap_or_default();
                *location = json!(if location.to_string().contains('@') { "…" } else { url });
            }
        }
        if said.to_string().len() > AUDITED_BYTES_MAX {
            said = json!("too long");
        }
        let entry = |outcome: &str| {
            let time_ms = self.0.port.now_ms();
            json!({ "time_ms": time_ms, "caller": caller.name, "via": via, "command": command, "request": said, "outcome": outcome }).to_string()
        };
        if !is_allowed {
            self.0.port.audit(&entry("denied")).await;
            let text = format!("This command is not permitted for {}", caller.name);
            let hint = "Use an operator certificate: quorate-admin --certificates DIRECTORY".to_owned();
            return Err(proto::Refused { number: NOT_PERMITTED, text, hint }.into_status(Code::PermissionDenied));
        }
        // Log before executing, because the caller may disconnect or the instance may stop.
        self.0.port.audit(&entry("asked")).await;
        request.extensions_mut().insert(caller.clone());
        let response = serve(request).await;
        let outcome = entry(response.as_ref().map_or_else(GrpcStatus::message, |_| "accepted"));
        self.0.port.audit(&outcome).await;
        response
    }
}

/// Lists each method with its types, and the condition under which it is read-only and shows no user rows.
macro_rules! guarded {
    ($($call:ident($request:ident) -> $reply:ident, $only_looks:expr;)*) => {
        #[tonic::async_trait]
        impl pb::Admin for AuthorizedService {
            $(async fn $call(&self, request: Request<pb::$request>) -> Result<Response<pb::$reply>, GrpcStatus> {
                let only_looks: fn(&pb::$request) -> bool = $only_looks;
                let command = (stringify!($call), only_looks(request.get_ref()));
                self.guard(command, request, |request| self.0.$call(request)).await
            })*
        }
    };
}

guarded! {
    grid_create(GridCreateRequest) -> GridCreateReply, |_| false;
    grid_secure(GridSecureRequest) -> GridSecureReply, |_| false;
    grid_revoke(GridRevokeRequest) -> GridRevokeReply, |_| false;
    grid_display(GridDisplayRequest) -> GridDisplayReply, |_| true;
    grid_identity(GridIdentityRequest) -> GridIdentityReply, |_| true;
    grid_events(GridEventsRequest) -> GridEventsReply, |_| true;
    grid_options(GridOptionsRequest) -> GridOptionsReply, |request| *request == pb::GridOptionsRequest::default();
    grid_upgrade(GridUpgradeRequest) -> GridUpgradeReply, |request| !request.finalize;
    grid_balance(GridBalanceRequest) -> TopologyReply, |request| {
        *request == pb::GridBalanceRequest { plan: request.plan, ..Default::default() }
    };
    mgmt_status(MgmtStatusRequest) -> MgmtStatusReply, |_| true;
    mgmt_active_switch(MgmtChangeRequest) -> MgmtChangeReply, |_| false;
    mgmt_standby_start(MgmtChangeRequest) -> MgmtChangeReply, |_| false;
    mgmt_standby_stop(MgmtChangeRequest) -> MgmtChangeReply, |_| false;
    mgmt_active_start(MgmtActiveStartRequest) -> MgmtChangeReply, |_| false;
    instance_stop(InstanceStopRequest) -> InstanceStopReply, |_| false;
    model_change(ModelChangeRequest) -> TopologyReply, |_| false;
    db_create(DbCreateRequest) -> DbChangeReply, |_| false;
    db_load(DbLoadRequest) -> DbChangeReply, |_| false;
    db_open(DbOpenRequest) -> DbChangeReply, |_| false;
    db_close(DbCloseRequest) -> DbChangeReply, |_| false;
    db_unload(DbUnloadRequest) -> DbChangeReply, |_| false;
    db_disconnect(DbDisconnectRequest) -> DbChangeReply, |_| false;
    db_disconnect_status(DbDisconnectStatusRequest) -> DbDisconnectStatusReply, |_| true;
    db_connections(DbConnectionsRequest) -> DbConnectionsReply, |_| true;
    xact_rollback(XactRollbackRequest) -> XactRollbackReply, |_| false;
    db_details(DbDetailsRequest) -> DbDetailsReply, |_| true;
    db_destroy(DbDestroyRequest) -> DbChangeReply, |_| false;
    db_status(DbStatusRequest) -> DbStatusReply, |_| true;
    db_verify(DbVerifyRequest) -> DbVerifyReply, |_| false;
    db_verify_progress(DbVerifyRequest) -> DbVerifyProgressReply, |_| true;
    db_advise(DbAdviseRequest) -> DbAdviseReply, |_| true;
    db_orphans(DbOrphansRequest) -> DbOrphansReply, |_| false;
    db_distribute(DbDistributeRequest) -> DbDistributeReply, |request| {
        *request == pb::DbDistributeRequest { database: request.database.clone(), ..Default::default() }
    };
    db_revive(DbReviveRequest) -> DbDistributeReply, |_| false;
    db_epochs(DbEpochsRequest) -> DbEpochsReply, |_| true;
    db_backup(DbBackupRequest) -> DbBackupReply, |request| {
        *request == pb::DbBackupRequest { database: request.database.clone(), ..Default::default() }
    };
    db_restore(DbRestoreRequest) -> DbBackupReply, |_| false;
    db_standby(DbStandbyRequest) -> DbStandbyReply, |request| request.action.is_empty();
    db_backup_delete(DbBackupDeleteRequest) -> DbBackupReply, |_| false;
    grid_restore(GridRestoreRequest) -> GridRestoreReply, |_| false;
    db_durability(DbDurabilityRequest) -> DbChangeReply, |_| false;
    model_show(ModelShowRequest) -> ModelShowReply, |_| true;
    failover_log(FailoverLogRequest) -> FailoverLogReply, |_| true;
    config_check(ConfigCheckRequest) -> ConfigCheckReply, |_| true;
    db_switch(DbSwitchRequest) -> DbSwitchReply, |_| false;
}
