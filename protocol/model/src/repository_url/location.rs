//! Removes the differences between the URLs at which Git providers serve one repository over SSH and HTTPS.

/// The prefixes of the hosts that serve only SSH, as at GitHub, GitLab, Bitbucket Cloud and Azure DevOps.
const SSH_PREFIXES: [&str; 2] = ["ssh.", "altssh."];

/// Returns the host of an identity, its port if it has one, and its path.
pub(super) fn split_identity(identity: &str) -> (&str, Option<&str>, &str) {
    let (server, path) = identity.split_once('/').unwrap_or((identity, ""));
    match server.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => (host, Some(port), path),
        _ => (server, None, path),
    }
}

/// Returns the location of the repository with this identity.
pub(super) fn of_identity(identity: &str) -> String {
    let (host, _, path) = split_identity(identity);
    if host.is_empty() || path.is_empty() {
        return identity.to_owned();
    }
    let host = SSH_PREFIXES.iter().find_map(|prefix| host.strip_prefix(prefix)).unwrap_or(host);
    let segments: Vec<&str> = path.split('/').collect();
    if let Some([organization, project, name]) = azure_repository(host, &segments) {
        return format!("dev.azure.com/{organization}/{project}/_git/{name}");
    }
    match segments.as_slice() {
        // Bitbucket Data Center has this prefix only in its HTTPS URLs.
        ["scm", project, name] => format!("{host}/{project}/{name}"),
        _ => format!("{host}/{path}"),
    }
}

/// Returns the organization, project and name of an Azure DevOps repository. An organization has an old and a new host,
/// each with a host for SSH.
fn azure_repository<'a>(host: &'a str, segments: &[&'a str]) -> Option<[&'a str; 3]> {
    let (organization, rest) = match (host, segments) {
        ("dev.azure.com" | "vs-ssh.visualstudio.com", &["v3", organization, project, name]) => {
            return Some([organization, project, name]);
        }
        ("dev.azure.com", [organization, rest @ ..]) => (*organization, rest),
        (_, all) => (host.strip_suffix(".visualstudio.com")?, all.strip_prefix(&["defaultcollection"]).unwrap_or(all)),
    };
    match *rest {
        [project, "_git", name] => Some([organization, project, name]),
        // The URL omits a project that is named like its repository.
        ["_git", name] => Some([organization, name, name]),
        _ => None,
    }
}
