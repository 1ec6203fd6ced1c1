//! `windlass audit`: lists, exports and verifies the hash-chained audit log.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use windlass_decide::status::wording;
use windlass_formats::{json, percent, time::Millis};
use windlass_hub_core::audit::{input, object};
use windlass_model::{
    audit::{Link, Verifier},
    ids::Digest,
};

use crate::{
    args::Global,
    client::Client,
    failure::Failure,
    output::{Document, Output, Table},
};

const RECORDS: &str = "/apis/windlass.io/v1alpha1/auditrecords?";
const DECISIONS: &str = "/apis/windlass.io/v1alpha1/rolloutdecisions?";
/// The polling interval of `export --follow`. Audit records cannot be watched.
const FOLLOW_EVERY: Duration = Duration::from_secs(2);
/// The verdict of a rollback that has started, as it is stored and as it is displayed.
const STORED_ROLLING_BACK: &str = "GoesBack";
const ROLLING_BACK: &str = "RollingBack";
/// The number of consecutive failed polls that `export --follow` tolerates. This is one minute, enough for a leader
/// election.
const FAILURES_MAX: usize = 30;

#[derive(Debug, Subcommand)]
pub(crate) enum Audit {
    /// List audit records, oldest first
    #[command(visible_alias = "ls")]
    List(ListRecords),
    /// Verify that no audit record was changed, removed or inserted
    ///
    /// The command checks the hash chain and fails at the first invalid record. On success it prints NUMBER:HASH of the
    /// last record. Save that value and pass it to a later run with --noted.
    Verify(Verify),
    /// Print all audit records as JSON, one per line
    Export(Export),
}

#[derive(Args, Debug)]
pub(crate) struct ListRecords {
    /// Show only records whose subject (the acting user) contains this text
    #[arg(long, value_name = "TEXT")]
    subject: Option<String>,
    /// Show only records whose verb, such as sync or delete, contains this text
    #[arg(long, value_name = "TEXT")]
    verb: Option<String>,
    /// Show only records whose object kind, namespace or name contains this text
    #[arg(long, value_name = "TEXT")]
    object: Option<String>,
    /// Show only records with this result: allowed, denied, or a rollout decision such as approve
    #[arg(long)]
    verdict: Option<String>,
    /// Show only records newer than a duration, such as 24h, or a time, such as 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Millis>,
    /// Show only records older than a duration or a time
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    until: Option<Millis>,
    /// Show only the last COUNT records
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    tail: Option<u64>,
    /// Print the complete records as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Start after the record with this number; exits with 1 if later records have already expired
    #[arg(long, value_name = "NUMBER")]
    after: Option<u64>,
    /// Keep running and print new records as they are written
    #[arg(short, long)]
    follow: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Verify {
    /// Checkpoint that an earlier run printed; that record must be unchanged, unless it has expired
    #[arg(long, value_name = "NUMBER:HASH", value_parser = parse_checkpoint)]
    noted: Option<(u64, Digest)>,
    /// Verify a file that `windlass audit export` wrote, without contacting a hub
    #[arg(short, long)]
    file: Option<PathBuf>,
}

pub(crate) async fn run(global: &Global, command: Audit, output: &mut Output) -> Result<()> {
    match command {
        Audit::List(options) => list(&Client::new(global).await?, options, output).await,
        Audit::Export(options) => export(&Client::new(global).await?, &options, output).await,
        Audit::Verify(Verify { noted, file: Some(file) }) => verify(exported(&file)?, noted, output),
        Audit::Verify(Verify { noted, file: None }) => {
            verify(fetch(&Client::new(global).await?, RECORDS).await?.into_iter().map(Ok), noted, output)
        }
    }
}

/// Returns the agents' descriptions of the resources that the deletion of an object has kept, from the time `since` on.
pub(super) async fn kept_resources(client: &Client, deleted: &str, since: Millis) -> Result<Vec<String>> {
    let query = format!("{RECORDS}subject=agent:&since={}&object={}&", since.0, percent::encode(deleted));
    let mut links = fetch(client, &query).await?;
    links.retain(|link| input(&link.decision, "verb") == "keep" && object(&link.decision) == deleted);
    Ok(links.iter().map(|link| input(&link.decision, "changed").to_owned()).collect())
}

async fn list(client: &Client, options: ListRecords, output: &mut Output) -> Result<()> {
    let [since, until] = [options.since, options.until].map(|time| time.map(|time| time.0.to_string()));
    let filters = [
        ("subject", options.subject),
        ("verb", options.verb),
        ("object", options.object),
        // Also accept the spelling of RBAC policies, `allow` and `deny`.
        (
            "verdict",
            options.verdict.map(|word| match word.as_str() {
                "deny" => "denied".to_owned(),
                "allow" => "allowed".to_owned(),
                _ if word.eq_ignore_ascii_case(ROLLING_BACK) => STORED_ROLLING_BACK.to_owned(),
                _ => word,
            }),
        ),
        ("since", since),
        ("until", until),
        ("last", options.tail.map(|tail| tail.to_string())),
    ];
    let query: String =
        filters.into_iter().filter_map(|(name, value)| Some(format!("{name}={}&", percent::encode(&value?)))).collect();
    let links = fetch(client, &format!("{RECORDS}{query}")).await?;
    if let Some(format) = options.output {
        return output.document(format, &links.iter().map(flat).collect());
    }
    let mut table = Table::new(&["NUMBER", "AT", "SUBJECT", "ADDRESS", "VERB", "OBJECT", "VERDICT", "DETAIL"]);
    for record in links.iter().map(flat) {
        let fields = ["time", "subject", "address", "verb", "object", "verdict", "detail"].map(|field| {
            match (field, json::text(&record, &[field])) {
                ("verdict", verdict) => verdict_label(verdict).to_owned(),
                (_, text) => wording::translate(text).into_owned(),
            }
        });
        table.row(record.get("number").map(Value::to_string).into_iter().chain(fields));
    }
    output.table(&table)
}

async fn export(client: &Client, options: &Export, output: &mut Output) -> Result<()> {
    let (mut after, mut failures, mut has_gap) = (options.after.filter(|after| *after > 0), 0, false);
    loop {
        let links = match page(client, RECORDS, after.unwrap_or_default()).await {
            Ok(links) => {
                failures = 0;
                links
            }
            Err(_) if options.follow && after.is_some() && failures < FAILURES_MAX => {
                failures += 1;
                client.fail_over().await.into_iter().for_each(|message| output.print_message(message));
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        for link in &links {
            if let Some(next) = after.replace(link.number).map(|after| after + 1).filter(|next| *next < link.number) {
                output.print_message(format!(
                    "audit records {next} to {} have expired and are missing from this export",
                    link.number - 1
                ));
                has_gap = true;
            }
            output.json(&flat(link).to_string())?;
        }
        output.flush()?;
        if links.is_empty() && options.follow {
            tokio::time::sleep(FOLLOW_EVERY).await;
        } else if links.is_empty() {
            return if has_gap { Err(Failure::quiet(1).into()) } else { Ok(()) };
        }
    }
}

/// Returns an audit record as JSON: the hashed data, plus top-level copies of the fields that users search by.
fn flat(link: &Link) -> Value {
    let Link { number, previous, decision, hash } = link;
    let or = |name, other| Some(input(decision, name)).filter(|text| !text.is_empty()).unwrap_or(other);
    json!({
        "number": number, "time": decision.at.rfc3339(), "subject": decision.by, "address": input(decision, "address"),
        "verb": or("verb", "decide"), "object": object(decision), "verdict": decision.verdict, "detail": or("changed", &decision.reason),
        "previous": previous, "hash": hash, "decision": decision,
    })
}

fn exported(file: &Path) -> Result<impl Iterator<Item = Result<Link>>> {
    let lines = BufReader::new(File::open(file).with_context(|| format!("cannot read {}", file.display()))?).lines();
    let lines = (1_u64..).zip(lines).filter(|(_, line)| !line.as_ref().is_ok_and(|line| line.trim().is_empty()));
    Ok(lines.map(move |(number, line)| {
        let read = || {
            let record: Value = serde_json::from_str(line?.trim_start_matches('\u{feff}'))?;
            let link: Link = serde_json::from_value(record.clone())?;
            anyhow::ensure!(flat(&link) == record, "audit record {} was changed after the export", link.number);
            Ok(link)
        };
        read().with_context(|| format!("{}:{number}", file.display()))
    }))
}

fn verify(links: impl Iterator<Item = Result<Link>>, noted: Option<(u64, Digest)>, output: &mut Output) -> Result<()> {
    let (mut verifier, mut first) = (Verifier::new(noted), None);
    for link in links {
        let link = link?;
        first.get_or_insert(link.number);
        verifier.check(&link)?;
    }
    let Some((first, (last, hash))) = first.zip(verifier.finish()?) else {
        return output.line("the audit log has no records yet");
    };
    if let Some((number, _)) = noted.filter(|(number, _)| *number < first) {
        output.print_message(format!(
            "cannot check the hash given with --noted: audit record {number} has expired and is \
             no longer stored"
        ));
    }
    output.line(format!("records {first} to {last} are intact"))?;
    output.line(format!("{last}:{hash}"))
}

async fn page(client: &Client, address: &str, after: u64) -> Result<Vec<Link>> {
    let answer: Value = client.get(&format!("{address}after={after}")).await?;
    let mut links: Vec<Link> = serde_json::from_value(answer.get("items").cloned().unwrap_or_default())?;
    // Drop records that were already returned, so that a server that repeats a page cannot cause an endless loop.
    links.retain(|link| link.number > after);
    Ok(links)
}

async fn fetch(client: &Client, address: &str) -> Result<Vec<Link>> {
    let mut links: Vec<Link> = Vec::new();
    loop {
        let more = page(client, address, links.last().map_or(0, |link| link.number)).await?;
        if more.is_empty() {
            return Ok(links);
        }
        links.extend(more);
    }
}

/// Returns the decisions about the rollouts of one ApplicationSet, Application or project.
pub(super) async fn decisions_of_owner(client: &Client, owner: &str) -> Result<Vec<Link>> {
    fetch(client, &format!("{DECISIONS}owner={owner}&")).await
}

fn parse_since(text: &str) -> Result<Millis, &'static str> {
    let ago = || Millis::parse_duration(text).map(|time| super::now().since(time));
    Millis::parse_rfc3339(text)
        .or_else(ago)
        .ok_or("the value must be a duration such as 90m or 24h, or a time such as 2026-01-31T08:00:00Z")
}

pub(super) fn table<'a>(links: impl Iterator<Item = &'a Link>) -> Table {
    let mut table = Table::new(&["NUMBER", "AT", "ROLLOUT", "DECISION", "BY", "WHY"]);
    for Link { number, decision, .. } in links {
        table.row([
            number.to_string(),
            decision.at.rfc3339(),
            decision.rollout.to_string(),
            verdict_label(&decision.verdict).to_owned(),
            decision.by.clone(),
            wording::translate(&decision.reason).into_owned(),
        ]);
    }
    table
}

/// Returns the word that tables show for a verdict. JSON keeps the stored spelling, which is part of the record's hash.
fn verdict_label(verdict: &str) -> &str {
    if verdict == STORED_ROLLING_BACK { ROLLING_BACK } else { verdict }
}

fn parse_checkpoint(text: &str) -> Result<(u64, Digest), String> {
    let parsed = text.split_once(':').and_then(|(number, hash)| Some((number.parse().ok()?, hash.parse().ok()?)));
    parsed.ok_or_else(|| {
        "the value must be a record number, a colon and a hash of 64 hexadecimal digits, as `windlass audit \
             verify` prints them"
            .to_owned()
    })
}
