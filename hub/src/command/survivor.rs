//! The command `windlass-hub recover`, for a hub that has outlived its majority.

use std::io::Write;

use anyhow::bail;
use clap::Args;
use tokio::runtime::Handle;

use super::recovery::REVIEW_ADVICE;
use crate::{
    backup::AdminAccess,
    config::{Config, Flags},
    recovery::{CodeMatch, Exclusive, RecoveryCode, Survey, Survivor, match_code, swap},
};

/// The flags of `windlass-hub recover`.
#[derive(Args, Debug)]
pub(super) struct RecoverFlags {
    #[command(flatten)]
    pub(super) hub: Flags,
    /// Recover the stopped hub. Without this flag, the command only reads, and prints the code.
    #[arg(long, value_name = "CODE")]
    confirm: Option<RecoveryCode>,
    /// Replace the token of the `admin` account and write a new kubeconfig. By default the old token stays valid.
    #[arg(long, requires = "confirm")]
    new_admin_token: bool,
}

/// Runs `windlass-hub recover`, and prints a summary and the next steps.
pub(super) async fn recover_hub(config: Config, flags: RecoverFlags) -> anyhow::Result<()> {
    let access = if flags.new_admin_token { AdminAccess::NewToken } else { AdminAccess::Keep };
    let runtime = Handle::current();
    let recovering = tokio::task::spawn_blocking(move || match flags.confirm {
        Some(code) => recover(&config, code, access, &runtime),
        None => preview(&config, &runtime),
    });
    recovering.await?
}

/// Prints the data that a recovery would keep. Always fails, because the hub is not recovered.
fn preview(config: &Config, runtime: &Handle) -> anyhow::Result<()> {
    swap::resume(&config.data)?;
    let survey = Survivor::open(config)?.survey(runtime)?;
    print_survey(&survey, &mut std::io::stdout())?;
    survey.require_others_lost()?;
    let code = RecoveryCode::of(survey.identity);
    writeln!(std::io::stdout(), "code           {code}")?;
    bail!(
        "the recovery is not confirmed, so nothing was changed. A recovery discards every write that only the other \
         hubs have, and those hubs cannot run on their data again. If they are lost for good, stop this hub and \
         repeat this command with `--confirm {code}`. In a StatefulSet, set the annotation windlass.io/recover-from \
         instead, as the manual's page \"Recover from a disaster\" describes"
    )
}

fn recover(config: &Config, code: RecoveryCode, access: AdminAccess, runtime: &Handle) -> anyhow::Result<()> {
    let (data, mut out) = (config.data.display(), std::io::stdout());
    match match_code(&config.data, code)? {
        CodeMatch::Pending => {}
        CodeMatch::Done if matches!(access, AdminAccess::NewToken) => bail!(
            "no admin token was created, because this hub has already been recovered with this code. To get a token, \
             run `windlass-hub recover` for a new code, and confirm that code with --new-admin-token"
        ),
        CodeMatch::Done => {
            writeln!(out, "This hub has already been recovered with this code. Nothing was changed.")?;
            return Ok(());
        }
        CodeMatch::OtherHub => bail!(
            "the code {code} does not belong to the hub in {data}: run `windlass-hub recover` without --confirm on the \
             surviving hub, and use the code that it prints"
        ),
    }
    let locks = Exclusive::lock(config)?;
    let survivor = Survivor::open(config)?;
    let survey = survivor.survey(runtime)?;
    print_survey(&survey, &mut out)?;
    survey.require_others_lost()?;
    let recovered = survivor.recover(locks, access)?;
    writeln!(out, "recovered as   hub cluster {}, epoch {}", recovered.cluster, recovered.epoch)?;
    if let Some(kubeconfig) = &recovered.kubeconfig {
        writeln!(out, "kubeconfig     {}", kubeconfig.display())?;
    }
    writeln!(
        std::io::stderr(),
        "\nThis hub is now the only member of its hub cluster. Start it as usual, and add hubs with empty data \
         directories. Writes after {} are lost, including revocations of tokens and clusters.\n\n{REVIEW_ADVICE}",
        survey.last_write
    )?;
    Ok(())
}

fn print_survey(survey: &Survey, out: &mut impl Write) -> std::io::Result<()> {
    writeln!(out, "hub cluster    {}", survey.identity.cluster)?;
    writeln!(out, "this hub       node {}", survey.identity.node)?;
    writeln!(out, "last write     {}", survey.last_write)?;
    writeln!(out, "not applied    {} of the log's entries, which a recovery keeps", survey.unconfirmed_entries)?;
    survey.others.iter().try_for_each(|(node, hub)| {
        let status = if hub.is_running { "responds" } else { "does not respond" };
        writeln!(out, "other hub      node {node} at {} {status}", hub.peer.address)
    })
}
