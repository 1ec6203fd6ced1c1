//! `windlass helm template`: renders a local chart with the hub's renderer, without contacting a hub or a cluster.
//!
//! It accepts the arguments of `helm template` and prints identical output, so pipelines can use it as a replacement.

mod namespace;
mod unsupported_flags;

use std::{
    collections::BTreeSet,
    env, fs,
    io::{self, Read as _, Write as _},
    path::Path,
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use ring::rand::{SecureRandom as _, SystemRandom};
use windlass_render::{
    ChartDocument, ChartLocation, HelmOptions, HelmValues, HelmWarnings, Limits, Randomness, TimeAndSeed,
    helm_release_name, helm_show_only, helm_template, helm_text,
};

use super::{now, render::Disk};
use crate::{
    args::Global,
    failure::{self, Failure},
    output::Output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Helm {
    /// Render a chart from a local directory or archive
    ///
    /// The command accepts the flags of `helm template` and prints the same output. It does not download charts and
    /// does not contact a cluster.
    Template(Box<Template>),
}

/// The arguments of `helm template`. As in Helm, the last value of a repeated single-value flag is used.
#[derive(Args, Debug)]
#[command(args_override_self = true)]
pub(crate) struct Template {
    /// Optional Helm release name, followed by the chart directory or .tgz file
    #[arg(required = true, num_args = 1..=2, value_name = "[NAME] CHART")]
    names: Vec<String>,
    /// Go template that produces the Helm release name
    #[arg(long, value_name = "TEMPLATE")]
    name_template: Option<String>,
    /// Accepted for Helm compatibility; the default release name is release-name
    #[arg(short, long, hide = true)]
    generate_name: bool,
    /// Kubeconfig context that provides the namespace if --namespace is not set
    #[arg(long, value_name = "NAME")]
    kube_context: Option<String>,
    /// Kubernetes version to use for .Capabilities.KubeVersion
    #[arg(long, default_value = "", hide_default_value = true, value_name = "VERSION")]
    kube_version: String,
    /// API versions and kinds to add to .Capabilities.APIVersions
    #[arg(short, long, value_delimiter = ',', value_name = "VERSION")]
    api_versions: Vec<String>,
    /// Values file, or - for standard input; can be repeated
    #[arg(short = 'f', long, value_delimiter = ',', value_name = "FILE")]
    values: Vec<String>,
    /// Set values, such as image.tag=1.2,replicas=3
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Set values as strings, without type conversion
    #[arg(long, value_name = "KEY=VALUE")]
    set_string: Vec<String>,
    /// Set values to the contents of files
    #[arg(long, value_name = "KEY=FILE")]
    set_file: Vec<String>,
    /// Set values from JSON
    #[arg(long, value_name = "KEY=JSON")]
    set_json: Vec<String>,
    /// Set one value to a literal string, without parsing commas or escapes
    #[arg(long, value_name = "KEY=VALUE")]
    set_literal: Vec<String>,
    #[command(flatten)]
    choice: Choice,
    /// Print only the output of this template, such as templates/service.yaml; can be repeated
    #[arg(short, long, value_name = "TEMPLATE")]
    show_only: Vec<String>,
    /// Write the output of each template to a file in this directory, instead of standard output
    #[arg(long, value_name = "DIR")]
    output_dir: Option<String>,
    /// With --output-dir, write the files to a subdirectory named after the Helm release
    #[arg(long)]
    release_name: bool,
    #[command(flatten)]
    refused: unsupported_flags::UnsupportedHelmFlags,
    #[command(flatten)]
    idle: unsupported_flags::IgnoredHelmFlags,
}

/// The flags that control which parts of the chart are rendered and checked.
#[derive(Args, Debug)]
struct Choice {
    /// Include the chart's CRDs in the output
    #[arg(long)]
    include_crds: bool,
    /// Omit hooks from the output
    #[arg(long)]
    no_hooks: bool,
    /// Omit test hooks from the output
    #[arg(long)]
    skip_tests: bool,
    /// Skip validation of the values against the chart's JSON schema
    #[arg(long)]
    skip_schema_validation: bool,
    /// Set .Release.IsUpgrade instead of .Release.IsInstall
    #[arg(long)]
    is_upgrade: bool,
}

pub(crate) fn run(command: &Helm, global: &Global, output: &mut Output) -> Result<()> {
    let Helm::Template(options) = command;
    let warnings = HelmWarnings::default();
    let result = documents(options, global, &warnings);
    for warning in warnings.take() {
        output.print_message(format!("Warning: {warning}"));
    }
    let result = result.and_then(|(release, documents)| print(options, &release, &documents, output));
    result.map_err(|error| {
        // A broken pipe is not an error.
        if failure::code(&error).is_none() {
            return error;
        }
        // Use Helm's error prefix, which pipelines match on.
        output.print_message(format!("Error: {error:#}"));
        Failure::quiet(1).into()
    })
}

fn print(options: &Template, release: &str, documents: &[ChartDocument], output: &mut Output) -> Result<()> {
    let text = match options.output_dir.as_deref().filter(|directory| !directory.is_empty()) {
        None => helm_text(documents),
        Some(directory) => {
            let below = if options.release_name { release } else { "" };
            write(&Path::new(directory).join(below), documents, output)?;
            // Everything was written to files, so only a newline is left to print.
            b"\n".to_vec()
        }
    };
    if options.show_only.is_empty() {
        return output.file(&text);
    }
    let mut shown = Vec::new();
    for template in &options.show_only {
        let found = helm_show_only(&text, template);
        if found.is_empty() {
            return Err(Failure::new(format!("could not find template {template} in chart")).into());
        }
        shown.extend(found);
    }
    output.file(&shown)
}

/// Renders the chart, and returns the Helm release name and the rendered documents.
fn documents(options: &Template, global: &Global, warnings: &HelmWarnings) -> Result<(String, Vec<ChartDocument>)> {
    options.refused.check().map_err(Failure::new)?;
    let circumstances = circumstances()?;
    let (release, chart) = options.release(circumstances)?;
    let given = options.values.iter().filter(|name| !name.is_empty());
    let values = HelmValues {
        files: given.map(|name| Ok((name.clone(), read(name)?.into()))).collect::<Result<_>>()?,
        json: options.set_json.clone(),
        typed: options.set.clone(),
        texts: options.set_string.clone(),
        contents: options.set_file.clone(),
        literals: options.set_literal.clone(),
    };
    let (choice, variable) = (&options.choice, |name: &str| env::var(name).ok());
    let (namespace, context) = (global.namespace.as_deref(), options.kube_context.as_deref());
    let helm_options = HelmOptions {
        certificate_millis: None,
        state: None,
        release,
        namespace: namespace::of_release(namespace, context, global.kubeconfig.as_deref(), &variable),
        kube_version: options.kube_version.clone(),
        api_versions: options.api_versions.clone(),
        include_crds: choice.include_crds,
        skip_hooks: choice.no_hooks,
        skip_tests: choice.skip_tests,
        skip_schema_validation: choice.skip_schema_validation,
        skip_failures: false,
        is_upgrade: choice.is_upgrade,
        chance: Randomness::Fresh(circumstances),
        warnings: Some(warnings.clone()),
        given_up: None,
    };
    let (limits, path) = (Limits::default(), Path::new(chart));
    let content = |name: &str| read(name).map_err(|error| format!("{error:#}"));
    let documents = if path.is_dir() {
        let (disk, start) = Disk::containing(&fs::canonicalize(path)?, limits.source_file_bytes);
        helm_template(ChartLocation::Directory(&disk, &start), &values, &content, &helm_options, &limits)?
    } else if path.exists() {
        helm_template(ChartLocation::Archive(&fs::read(path)?), &values, &content, &helm_options, &limits)?
    } else {
        let message = format!(
            "path {chart:?} not found; this command does not download charts, so run `helm pull` first for a \
                 remote chart"
        );
        return Err(Failure::new(message).into());
    };
    Ok((helm_options.release, documents))
}

impl Template {
    /// Returns the Helm release name and the path of the chart.
    fn release(&self, circumstances: TimeAndSeed) -> Result<(String, &str)> {
        let template = self.name_template.as_ref().filter(|template| !template.is_empty());
        match (self.names.as_slice(), template) {
            ([_, _, ..], Some(_)) => Err(Failure::new("cannot set --name-template and also specify a name").into()),
            ([_, _, ..], None) if self.generate_name => {
                Err(Failure::new("cannot set --generate-name and also specify a name").into())
            }
            ([name, chart, ..], None) => Ok((name.clone(), chart)),
            ([chart], Some(template)) => Ok((helm_release_name(template, circumstances)?, chart)),
            ([chart], None) => Ok(("release-name".to_owned(), chart)),
            ([], _) => Err(Failure::usage("specify the chart to render").into()),
        }
    }
}

fn read(name: &str) -> Result<Vec<u8>> {
    if name.trim() == "-" {
        let mut text = Vec::new();
        io::stdin().read_to_end(&mut text).context("cannot read standard input")?;
        return Ok(text);
    }
    if windlass_render::is_web_address(name) {
        return Err(
            Failure::new(format!("{name}: values files cannot be read from a URL; download the file first")).into()
        );
    }
    fs::read(name).with_context(|| format!("open {name}"))
}

/// Writes the documents of each template to one file under `directory`, overwriting files from an earlier run.
fn write(directory: &Path, documents: &[ChartDocument], output: &mut Output) -> Result<()> {
    let mut begun = BTreeSet::new();
    for document in documents {
        let file = directory.join(&document.source);
        let context = || format!("cannot write {}", file.display());
        fs::create_dir_all(file.parent().unwrap_or(directory)).with_context(context)?;
        let is_new = begun.insert(&document.source);
        let mut options = fs::OpenOptions::new();
        let mut open =
            options.create(true).write(true).truncate(is_new).append(!is_new).open(&file).with_context(context)?;
        let head = format!("---\n# Source: {}\n", document.source);
        open.write_all(&[head.as_bytes(), &document.text, b"\n"].concat()).with_context(context)?;
        output.line(format!("wrote {}", file.display()))?;
    }
    Ok(())
}

/// Returns the current time and a fresh random seed, for template functions such as `now` and `randAlpha`.
///
/// # Errors
/// The system's random number generator failed. There is no fallback, because rendered passwords would be guessable.
pub(crate) fn circumstances() -> Result<TimeAndSeed> {
    let mut seed = [0; 32];
    let filled = SystemRandom::new().fill(&mut seed);
    filled.map_err(|_| Failure::new("cannot render the chart: the system's random number generator failed"))?;
    Ok(TimeAndSeed { now_millis: i64::try_from(now().0).unwrap_or_default(), seed })
}
