//! `windlass render`: renders manifests locally with the hub's renderer, without contacting a hub.
//!
//! With a directory or a URL, it replaces `kustomize build`, with the same flags and identical output. With `--app`, it
//! renders the manifests that a hub would deploy for an Application.

mod application;
mod disk;
mod flags;
mod remote;

use std::{fs, path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result};
use clap::Args;
use windlass_render::{GitDirectory, KustomizeOutput, Limits, MemoryTree, RenderError, Tree, kustomize_build};

pub(crate) use self::{
    application::{environment, one_source},
    disk::Disk,
    remote::with_remotes,
};
use crate::{failure::Failure, output::Output};

#[derive(Args, Debug)]
pub(crate) struct Render {
    /// Directory that contains a kustomization, or the URL of such a directory in a Git repository
    #[arg(default_value = ".", value_name = "DIR")]
    target: String,
    /// Render the sources of the Application in this file, instead of a kustomization
    #[arg(long, value_name = "FILE", requires = "repo", conflicts_with = "target")]
    app: Option<PathBuf>,
    /// Local checkout of the Application's repository; with several sources, repeat it for each repository or chart, in
    /// order
    #[arg(long, value_name = "DIR", requires = "app")]
    repo: Vec<PathBuf>,
    /// Value that the destination cluster would publish, for the Application's clusterValues; can be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "app", value_parser = super::cluster::add::pair)]
    cluster_value: Vec<(String, String)>,
    /// File to write to; if it is a directory, each manifest is written to its own file [default: standard output]
    #[arg(short, long, value_name = "PATH")]
    output: Option<PathBuf>,
    #[command(flatten)]
    flags: flags::Flags,
}

pub(crate) async fn run(options: &Render, output: &mut Output) -> Result<()> {
    options.flags.check(output)?;
    let built = match &options.app {
        Some(file) => {
            application::render(file, &options.repo, &options.cluster_value, options.flags.to_build_options(), output)
                .await?
        }
        None => kustomization(options).await?,
    };
    for warning in &built.warnings {
        output.print_message(format!("Warning: {warning}"));
    }
    let Some(path) = &options.output else { return output.file(&built.to_yaml()) };
    let write = |path: PathBuf, text: String| {
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    };
    if path.is_dir() {
        return built.to_files().into_iter().try_for_each(|(name, text)| write(path.join(name), text));
    }
    write(path.clone(), built.to_yaml())
}

async fn kustomization(options: &Render) -> Result<KustomizeOutput> {
    let limits = Limits::default();
    let flags = options.flags.to_kustomize()?;
    let target = options.target.as_str();
    let (tree, start): (Arc<dyn Tree>, _) = if GitDirectory::parse(target).is_some() {
        (Arc::new(MemoryTree::default()), None)
    } else {
        let context = || format!("cannot read the directory {target}");
        let (disk, start) =
            Disk::containing(&fs::canonicalize(target).with_context(context)?, limits.source_file_bytes);
        (Arc::new(disk), Some(start))
    };
    let build = |tree: &dyn Tree| {
        let start = match &start {
            Some(start) => start.clone(),
            None => tree.remote(target).map(|remote| remote.path).ok_or_else(|| RenderError::needing(target))?,
        };
        kustomize_build(tree, &start, &flags, &limits)
    };
    let mut built = with_remotes(tree, build).await?;
    // Unresolved secret placeholders are only a warning, because the output may be piped to the tool that resolves
    // them.
    let unresolved = built.manifests.iter().filter_map(windlass_render::find_unresolved_secret);
    let note = "This does not apply to complete SOPS files, which agents decrypt: `windlass render --app` shows the hub's result";
    built.warnings.extend(unresolved.map(|problem| format!("{problem}. {note}")));
    Ok(built)
}

/// Converts a render error to a CLI failure that lists each problem on its own line.
pub(crate) fn refused(error: &RenderError) -> Failure {
    Failure::new(error.to_string())
}
