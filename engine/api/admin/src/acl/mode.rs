//! `/v1/acl/mode`: reads and lowers the datacenter's [replicated ACL mode](curia_fsm::acl::mode).
//!
//! Only the leader raises it. Lowering it opens the datacenter, so it needs what gives a management token: `acl:write`,
//! or the file of the bootstrap reset.

use curia_acl::{Access, Resource};
use curia_fsm::cluster_facts::ClusterFact;
use curia_gateway::{Gateway, ServerRequests, auth::check_bootstrap, dynamic::DynGateway};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply};
use curia_membership::operator::{ClusterState, Operation};
use curia_state::AclMode;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::{RESET_FILE, remove_reset_file, reset_index};

#[derive(Default, Deserialize)]
#[serde(default)]
struct ModeBody {
    mode: String,
}

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    let state = if call.parts.method == Method::PUT {
        lower(call).await?
    } else {
        call.acquire(false)?;
        cluster_state(&call.context.gateway).await?
    };
    let servers = (state.servers.iter())
        .map(|server| json!({"Name": server.name, "Mode": server.acl_mode.map(AclMode::word)}));
    let document = json!({"Mode": state.acl_mode.word(), "Servers": Vec::from_iter(servers)});
    let text = call.styled(document.to_string().into());
    Ok(Reply::json(Content::Whole(text)))
}

async fn cluster_state(gateway: &DynGateway) -> Result<ClusterState, HttpError> {
    let json = gateway.server()?.operate(Operation::State).await?;
    ClusterState::decode(&json)
        .ok_or_else(|| HttpError::internal("internal error: the leader's state cannot be read"))
}

/// Returns the state after the change.
async fn lower(call: &mut Call<'_>) -> Result<ClusterState, HttpError> {
    let context = call.context;
    let gateway = &context.gateway;
    let file = context.info.data_dir.join(RESET_FILE);
    let permitted = (call.principal().await)
        .and_then(|principal| Ok(principal.must(Resource::Acl, b"", Access::Write)?));
    let uses_file = permitted.is_err();
    if let Err(refusal) = permitted {
        match reset_index(&file) {
            0 => return Err(refusal),
            index => check_bootstrap(gateway, index).await?,
        };
    }
    let ModeBody { mode } = call.json().await?;
    let mode = AclMode::parse(&mode).ok_or_else(|| {
        HttpError::bad(format!(
            r#"Invalid Mode {mode:?}: give "off", "allow" or "deny""#
        ))
    })?;
    let conflict = |why: &str| {
        let why = format!("The ACL mode is not set to {}: {why}", mode.word());
        HttpError::new(StatusCode::CONFLICT, why)
    };
    let state = cluster_state(gateway).await?;
    let mut own_modes = state.servers.iter().filter_map(|server| server.acl_mode);
    if own_modes.all(|own| own > mode) {
        return Err(conflict(
            "every server is configured with a stricter one, so the leader would raise it again; change their \
             acl blocks and restart them first",
        ));
    }
    let command = ClusterFact::LowerAclMode { mode }.encode();
    if !gateway.server()?.record(command).await?.ok {
        return Err(conflict(
            "that would raise it, which the leader does once all servers are configured so; change their acl blocks \
             and restart them",
        ));
    }
    if uses_file {
        remove_reset_file(&file);
    }
    Ok(ClusterState {
        acl_mode: mode,
        ..state
    })
}
