//! `windlass account update-password` and `windlass account bcrypt`.

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;

use crate::{client::Client, failure::Failure, output::Output, secret_input};

/// The bcrypt cost factor, the same as Argo CD's.
const COST: u32 = 10;
/// The maximum password length. bcrypt ignores any further bytes.
const BYTES_MAX: usize = 72;

#[derive(Args, Debug)]
pub(crate) struct UpdatePassword {
    /// Name of the account [default: your own account]
    #[arg(short, long)]
    account: Option<String>,
    /// Your current password or primary token, required to change your own password [default: prompt]
    #[arg(long, value_name = "PASSWORD")]
    current_password: Option<String>,
    /// New password [default: prompt, or read from standard input]
    #[arg(long, value_name = "PASSWORD")]
    new_password: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Bcrypt {
    /// Password to hash [default: prompt, or read from standard input]
    #[arg(long)]
    password: Option<String>,
}

pub(super) async fn update(client: &Client, options: UpdatePassword, output: &mut Output) -> Result<()> {
    let own = super::whoami(client).await?.0;
    let name = options.account.unwrap_or_else(|| own.clone());
    let current = match options.current_password {
        None if name == own => secret_input::prompt(output, "current password")?.ok_or_else(|| {
            Failure::usage("cannot prompt for the current password without a terminal: pass --current-password")
        })?,
        given => given.unwrap_or_default(),
    };
    let question = json!({"currentPassword": current, "newPassword": new_password(options.new_password, output)?});
    client.replace(&super::at(&name, "/password"), &question).await?;
    if name == own {
        output
            .print_message("all sessions that used the old password have ended: log in again with `windlass relogin`");
    }
    output.line("Password updated")
}

pub(crate) fn hash(options: Bcrypt, output: &mut Output) -> Result<()> {
    let password = new_password(options.password, output)?;
    if password.is_empty() || password.len() > BYTES_MAX {
        return Err(Failure::usage(format!("the password must be 1 to {BYTES_MAX} bytes long")).into());
    }
    let hash = bcrypt::hash_with_result(password, COST).context("cannot hash the password")?;
    output.line(hash.format_for_version(bcrypt::Version::TwoA))
}

fn new_password(given: Option<String>, output: &mut Output) -> Result<String> {
    if let Some(given) = given {
        return Ok(given);
    }
    let Some(typed) = secret_input::prompt(output, "new password")? else {
        return secret_input::from_stdin("password");
    };
    if secret_input::prompt(output, "repeat the new password")?.as_ref() != Some(&typed) {
        return Err(Failure::new("the passwords do not match").into());
    }
    Ok(typed)
}
