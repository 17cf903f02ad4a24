//! Creates the folder's management token, and deletes the bootstrap token and the former management tokens.
//!
//! Invariant: a token is deleted only with its successor, whose secret is in the folder by then.

use std::time::Duration;

use serde_json::json;

use super::{
    access::Endpoint,
    folder::{Folder, MANAGEMENT_TOKEN},
    plan::Phase,
    rebuild::restore_command,
    tokens::{self, Listing, own_accessor},
    wait::retry,
};
use crate::{client::Client, error::CliError, format::output::say};

/// The description of the token, by which `init -recover` finds it.
pub(super) const TOKEN_LABEL: &str = "management";
pub(super) const POLICY: &str = "global-management";
/// For the leader to create the bootstrap token after a restore.
const RECREATION_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn create(creator: &Client, secret: &str) -> Result<(), CliError> {
    let token =
        json!({"SecretID": secret, "Description": TOKEN_LABEL, "Policies": [{"Name": POLICY}]});
    creator.put_json("/v1/acl/token", &token).map(drop)
}

/// Makes the folder's token the only one of these that is valid. False if the folder has no token that can do that.
pub(super) fn take_control(folder: &mut Folder, server: &Endpoint) -> Result<bool, CliError> {
    if !establish(folder, server)? {
        return Ok(false);
    }
    revoke_former(folder, server)?;
    let bootstrap = server.client(&folder.plan.bootstrap_secret)?;
    // An older copy of the folder finds that token deleted for good.
    if folder.plan.phase == Phase::Rebuilding {
        let _ = retry(RECREATION_TIMEOUT, || {
            own_accessor(&bootstrap).ok().flatten().ok_or(())
        });
    }
    let client = server.client(&folder.management_secret()?)?;
    tokens::end_build(&mut folder.plan, &Listing::fetch(&client)?);
    folder.save()?;
    if let Some(accessor) = own_accessor(&bootstrap)? {
        tokens::delete(&client, &accessor)?;
        say("Deleted the bootstrap token; the management token is in the folder")?;
    }
    Ok(true)
}

/// Whether the folder's token exists, or could be created.
fn establish(folder: &Folder, server: &Endpoint) -> Result<bool, CliError> {
    let secret = folder.management_secret()?;
    if own_accessor(&server.client(&secret)?)?.is_some() {
        return Ok(true);
    }
    if folder.plan.phase == Phase::New {
        return create(&server.client(&folder.plan.bootstrap_secret)?, &secret).map(|()| true);
    }
    for former in &folder.state.former_management {
        let former = server.client(former)?;
        if own_accessor(&former)?.is_some() {
            return create(&former, &secret).map(|()| true);
        }
    }
    Ok(false)
}

/// Replaces the folder's token by one with this secret.
pub(super) fn replace(
    folder: &mut Folder,
    server: &Endpoint,
    secret: &str,
) -> Result<(), CliError> {
    let old = folder.management_secret()?;
    if old != secret {
        folder.state.former_management.insert(old.clone());
        folder.save()?;
        if own_accessor(&server.client(secret)?)?.is_none() {
            create(&server.client(&old)?, secret)?;
        }
        folder.replace(MANAGEMENT_TOKEN, &format!("{secret}\n"))?;
    }
    revoke_former(folder, server)
}

fn revoke_former(folder: &Folder, server: &Endpoint) -> Result<(), CliError> {
    let secret = folder.management_secret()?;
    for former in folder
        .state
        .former_management
        .iter()
        .filter(|it| **it != secret)
    {
        if let Some(accessor) = own_accessor(&server.client(former)?)? {
            tokens::delete(&server.client(&secret)?, &accessor)?;
            say(format!("Revoked the former management token {accessor}"))?;
        }
    }
    Ok(())
}

/// The error if the cluster does not know the folder's token.
pub(super) fn missing(folder: &Folder) -> CliError {
    let remedy = match folder.plan.phase {
        Phase::Rebuilding => format!(
            "Restore an archive of the lost cluster first, and then run this command again:\n  {}",
            restore_command(folder)
        ),
        _ => "Use the folder's newest copy, or put a valid management token into that file. After the restore of an \
              archive from before a rotation, `curia cluster finish` creates it again"
            .to_owned(),
    };
    CliError(format!(
        "Error: the cluster lacks the token in {:?}. {remedy}",
        folder.absolute(MANAGEMENT_TOKEN)
    ))
}
