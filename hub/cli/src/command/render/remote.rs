//! Fetches the remote resources of a kustomization for one local rendering.
//!
//! As in kustomize, an HTTP URL is first tried as a file. Anything else is cloned with the `git` binary, which uses the
//! user's keys, credentials and proxies.

use std::{collections::BTreeSet, process::Stdio, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Limited};
use kube::client::Body;
use tempfile::TempDir;
use tokio::process::Command;
use windlass_render::{ChartOrigin, GitDirectory, Limits, MountedTree, RenderError, Tree, is_web_address};

use super::{Disk, refused};

/// The timeout for downloading one file.
const FILE_TIME: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 5;
/// The maximum number of `file://` chart dependencies in one rendering.
const LOCAL_CHARTS_MAX: usize = 256;

/// Runs `render`, fetching the remote resources that it reports as missing and retrying until none is missing. A
/// chart dependency in the same tree is added as a hub adds it.
///
/// `Limits::remotes` limits the number of remote resources.
pub(crate) async fn with_remotes<T>(
    tree: Arc<dyn Tree>,
    render: impl Fn(&dyn Tree) -> Result<T, RenderError>,
) -> Result<T> {
    let mut mounted = MountedTree::new(tree);
    // The temporary clones are deleted when this function returns.
    let mut clones = Vec::new();
    let mut copied = BTreeSet::new();
    loop {
        let error = match render(&mounted) {
            Ok(rendered) => return Ok(rendered),
            Err(error) => error,
        };
        let missing = error.remotes();
        let copied_before = copied.len();
        for chart in error.dependencies() {
            let place = format!("{}/{}", chart.directory, chart.name).trim_start_matches('/').to_owned();
            if let ChartOrigin::Directory(source) = &chart.from
                && copied.len() < LOCAL_CHARTS_MAX
                && copied.insert(place.clone())
            {
                mounted.insert_copy(&place, source);
            }
        }
        if missing.is_empty() && copied.len() == copied_before {
            return Err(refused(&error).into());
        }
        for url in missing {
            let fetched = mount(url, &mut mounted).await;
            clones.extend(fetched.with_context(|| format!("cannot fetch {url}, which a kustomization refers to"))?);
        }
    }
}

async fn mount(url: &str, mounted: &mut MountedTree) -> Result<Option<TempDir>> {
    let directory = GitDirectory::parse(url);
    if is_web_address(url) {
        let read = tokio::time::timeout(FILE_TIME, read_file(url)).await;
        match read.context("the download timed out").flatten() {
            Ok(content) => {
                mounted.add_file(url, content);
                return Ok(None);
            }
            Err(error) if directory.is_none() => return Err(error),
            // The URL may be a Git repository instead of a file.
            Err(_) => {}
        }
    }
    let Some(directory) = directory else {
        bail!("the URL points neither to a file on an HTTP server nor to a Git repository")
    };
    if mounted.refer(url, &directory) {
        return Ok(None);
    }
    let clone = tempfile::tempdir().context("cannot create a temporary directory for the clone")?;
    let time = Duration::from_millis(directory.timeout.0);
    let cloned = tokio::time::timeout(time, clone_into(&clone, &directory)).await;
    cloned.with_context(|| {
        format!("git timed out after {} s; add ?timeout= to the URL to allow more time", time.as_secs())
    })??;
    let root = std::fs::canonicalize(clone.path()).context("cannot read the directory of the clone")?;
    mounted.add_repository(&directory, Arc::new(Disk::at(root, Limits::default().source_file_bytes)));
    mounted.refer(url, &directory);
    Ok(Some(clone))
}

/// Clones with the same git commands as kustomize, so that the user's Git configuration and credentials apply.
async fn clone_into(clone: &TempDir, directory: &GitDirectory) -> Result<()> {
    let repository = directory.repository.as_str();
    let reference = if directory.reference.is_empty() { "HEAD" } else { &directory.reference };
    let mut steps = vec![
        vec!["init", "--quiet"],
        vec!["remote", "add", "--", "origin", repository],
        vec!["fetch", "--quiet", "--depth=1", "--", repository, reference],
        vec!["checkout", "--quiet", "FETCH_HEAD"],
    ];
    if directory.submodules {
        steps.push(vec!["submodule", "--quiet", "update", "--init", "--recursive"]);
    }
    for step in steps {
        let mut command = Command::new("git");
        command.args(&step).current_dir(clone.path()).stdin(Stdio::null()).kill_on_drop(true);
        let output = command.output().await.context("cannot run git, which is needed to fetch repositories")?;
        if !output.status.success() {
            bail!("git {}: {}", step.join(" "), String::from_utf8_lossy(&output.stderr).trim());
        }
    }
    Ok(())
}

async fn read_file(url: &str) -> Result<Vec<u8>> {
    let mut address: Uri = url.parse().context("invalid URL")?;
    for _ in 0..=REDIRECTS_MAX {
        let mut config = kube::Config::new(address.clone());
        // The kube client prepends the path of its base URL to each request, so the base URL must have no path.
        let path = address.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        config.cluster_url = format!(
            "{}://{}",
            address.scheme_str().unwrap_or("https"),
            address.authority().map_or("", |host| host.as_str())
        )
        .parse()?;
        config.root_cert = windlass_transport::servers::fallback_roots();
        let client = kube::Client::try_from(config)
            .context("cannot set up the connection to download a remote Kustomize resource")?;
        let response = client.send(Request::get(path).body(Body::empty())?).await?;
        let status = response.status();
        if status.is_redirection() {
            let target = response.headers().get(header::LOCATION).and_then(|target| target.to_str().ok());
            address = redirected(&address, target.unwrap_or_default())?;
            continue;
        }
        if status != StatusCode::OK {
            bail!("the server responded with {status}");
        }
        let limit = usize::try_from(Limits::default().source_file_bytes).unwrap_or(usize::MAX);
        let read = Limited::new(response.into_body(), limit).collect().await;
        let content = read.map_err(|error| anyhow::anyhow!("cannot read the response: {error}"))?.to_bytes();
        if content.trim_ascii_start().first() == Some(&b'<') {
            bail!("the server returned an HTML page instead of a manifest");
        }
        return Ok(content.into());
    }
    bail!("the server redirects more than {REDIRECTS_MAX} times")
}

/// Resolves the target of an HTTP redirect. A redirect from HTTPS to HTTP is an error.
fn redirected(from: &Uri, target: &str) -> Result<Uri> {
    let host = from.authority().map_or("", |host| host.as_str());
    let scheme = from.scheme_str().unwrap_or("https");
    let target = if target.starts_with('/') { format!("{scheme}://{host}{target}") } else { target.to_owned() };
    let target: Uri = target.parse().context("the server redirects to an invalid URL")?;
    match target.scheme_str() {
        Some("https") => Ok(target),
        Some("http") if scheme == "http" => Ok(target),
        _ => bail!("the server redirects to an insecure address"),
    }
}
