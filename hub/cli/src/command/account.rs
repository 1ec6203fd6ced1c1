//! `windlass account`: who may speak with the hub, and with which token.
//!
//! The primary token of an account is made here, shown once, and only its hash is sent, to the Secret `windlass-accounts`. All
//! others are issued by the hub.

mod password;

use anyhow::{Context as _, Result};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use clap::{Args, Subcommand};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};
use windlass_hub_core::audit::TOKEN_IDS_ANNOTATION;
use windlass_protocol::{
    ids::Digest,
    json, percent,
    resource::{CONTROL_NAMESPACE, Kind},
};

pub(crate) use self::password::hash;
use crate::{
    client::{ApiError, Client, path},
    command::{
        list::{self, Columns},
        tokens::{self, NewToken},
    },
    failure::Failure,
    output::{Document, ListFormat, Output, Table},
    view,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Account {
    /// List accounts
    #[command(visible_alias = "ls")]
    List(List),
    /// Show an account
    Get(Get),
    /// Show who the hub takes you for
    #[command(visible_alias = "whoami")]
    GetUserInfo(Info),
    /// Ask whether you may do something: yes or no
    CanI(CanI),
    /// Make a token for an account
    ///
    /// Without --id and --expires-in, the primary token of an account that has one is replaced, and an account that does not exist is made.
    GenerateToken(Generate),
    /// Revoke a token of an account
    DeleteToken(Delete),
    /// Change the password of an account
    UpdatePassword(password::UpdatePassword),
    /// Print the hash of a password, for argocd-secret
    Bcrypt(password::Bcrypt),
}

#[derive(Args, Debug)]
pub(crate) struct List {
    /// Print names, JSON or YAML
    #[arg(short, long, value_enum, default_value = "table", hide_default_value = true)]
    output: ListFormat,
}

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Name of the account [default: your own]
    #[arg(short, long)]
    account: Option<String>,
    /// Print JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

#[derive(Args, Debug)]
pub(crate) struct Info {
    /// Print JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

#[derive(Args, Debug)]
pub(crate) struct CanI {
    /// What to do: get, create, update, delete, sync, override, action/...
    action: String,
    /// To which kind of object: applications, projects, clusters, ...
    resource: String,
    /// To which one: PROJECT/NAME, a name, or * for all
    object: String,
}

#[derive(Args, Debug)]
pub(crate) struct Generate {
    /// Name of the account [default: your own]
    #[arg(short, long)]
    account: Option<String>,
    #[command(flatten)]
    new: NewToken,
    /// End the primary token that the account has, without a question
    #[arg(short, long)]
    yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Id of the token [default: the primary one]
    id: Option<String>,
    /// Name of the account [default: your own]
    #[arg(short, long, required_unless_present = "id")]
    account: Option<String>,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(client: &Client, command: Account, output: &mut Output) -> Result<()> {
    match command {
        Account::List(options) => list_accounts(client, options, output).await,
        Account::Get(options) => get(client, options, output).await,
        Account::GetUserInfo(options) => info(client, &options, output).await,
        Account::CanI(options) => can_i(client, &options, output).await,
        Account::GenerateToken(options) => generate(client, options, output).await,
        Account::DeleteToken(options) => delete(client, options, output).await,
        Account::UpdatePassword(options) => password::update(client, options, output).await,
        Account::Bcrypt(options) => hash(options, output),
    }
}

async fn list_accounts(client: &Client, options: List, output: &mut Output) -> Result<()> {
    let accounts = match client.get(ACCOUNTS_PATH).await {
        Err(ApiError::UnknownPath { .. }) => of_older_hub(client).await?,
        list => view::items(&list?, &["items"]).cloned().collect(),
    };
    let columns = Columns { narrow: &["NAME", "ENABLED", "CAPABILITIES"], wide: &[] };
    let name = |account: &Value| json::text(account, &["name"]).to_owned();
    let row = |account: &Value| vec![name(account), enabled(account), capabilities(account)];
    list::print(output, options.output, &columns, accounts, name, row)
}

async fn get(client: &Client, options: Get, output: &mut Output) -> Result<()> {
    let name = match options.account {
        Some(name) => name,
        None => whoami(client).await?.0,
    };
    let account = find(client, &name).await?.ok_or_else(|| unknown(&name))?;
    if let Some(format) = options.output {
        return output.document(format, &account);
    }
    output.field("Name", &name)?;
    output.field("Enabled", &enabled(&account))?;
    output.field("Capabilities", &capabilities(&account))?;
    output.line("\nTokens:")?;
    let mut table = Table::new(&["ID", "ISSUED AT", "EXPIRING AT"]);
    for token in view::items(&account, &["tokens"]) {
        table.row(tokens::row(token, tokens::date));
    }
    output.table(&table)
}

async fn info(client: &Client, options: &Info, output: &mut Output) -> Result<()> {
    let (name, groups) = whoami(client).await?;
    let session = client.find("/api/v1/session/userinfo").await?.unwrap_or_default();
    let issuer = Some(json::text(&session, &["iss"])).filter(|issuer| issuer.contains("://")).unwrap_or("windlass");
    if let Some(format) = options.output {
        let info = json!({"loggedIn": true, "username": name, "iss": issuer, "groups": groups});
        return output.document(format, &info);
    }
    output.line("Logged In: true")?;
    output.line(format!("Username: {name}"))?;
    output.line(format!("Issuer: {issuer}"))?;
    output.line(format!("Groups: {}", groups.join(",")))
}

pub(super) async fn whoami(client: &Client) -> Result<(String, Vec<String>), ApiError> {
    let question = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let answer = client.create("/apis/authentication.k8s.io/v1/selfsubjectreviews", &question).await?;
    let info = ["status", "userInfo"];
    let groups = view::items(&answer, &["status", "userInfo", "groups"]).filter_map(Value::as_str);
    let groups = groups.map(str::to_owned).collect();
    let name = json::at(&answer, &info).map(|info| json::text(info, &["username"])).unwrap_or_default();
    Ok((name.to_owned(), groups))
}

/// As argocd: the answer is printed, and `no` is no failure.
async fn can_i(client: &Client, options: &CanI, output: &mut Output) -> Result<()> {
    let question = [&options.resource, &options.action, &options.object].map(|part| percent::encode(part)).join("/");
    output.line(json::text(&client.get(&format!("/api/v1/account/can-i/{question}")).await?, &["value"]))
}

async fn generate(client: &Client, options: Generate, output: &mut Output) -> Result<()> {
    let own = whoami(client).await?.0;
    let name = options.account.unwrap_or_else(|| own.clone());
    check_name(&name)?;
    let account = if options.new.is_plain() { find(client, &name).await? } else { None };
    if !options.new.is_plain() || account.as_ref().is_some_and(|account| !has_primary_token(account)) {
        let made = options.new.issue(client, &at(&name, "/tokens")).await?;
        return output.line(json::text(&made, &["token"]));
    }
    if account.is_some() {
        let question =
            format!("Account '{name}' has a token, which ends now (--id makes one more instead). Are you sure?");
        if !options.yes && !output.confirm(&question)? {
            output.say("the token is kept");
            return Ok(());
        }
    }
    let token = new_token()?;
    let kept = STANDARD.encode(Digest::of(token.as_bytes()).to_string());
    keep(client, &name, Some(&kept)).await?;
    if account.is_none() {
        output.say(format!(
            "account '{name}' is new: its token never expires, and a password that argocd-secret has for this name signs it in"
        ));
    }
    if name == own {
        output.say("this is the account of your context: write the new token into it with `windlass relogin`");
    }
    output.line(token)
}

async fn delete(client: &Client, options: Delete, output: &mut Output) -> Result<()> {
    let own = whoami(client).await?.0;
    let name = options.account.unwrap_or_else(|| own.clone());
    let is_primary = match &options.id {
        Some(id) if *id != name => false,
        _ => has_primary_token(&find(client, &name).await?.ok_or_else(|| unknown(&name))?),
    };
    if !is_primary {
        let which = || Failure::usage(format!("name the token by its id: see `windlass account get --account {name}`"));
        return tokens::revoke(client, &at(&name, "/tokens"), &options.id.ok_or_else(which)?, output).await;
    }
    if own == name {
        let message =
            format!("'{name}' is your own account: you would shut yourself out; delete it as another account");
        return Err(Failure::new(message).into());
    }
    if !options.yes && !output.confirm(&format!("Are you sure you want to delete the token of account '{name}'?"))? {
        output.say("the token is kept");
        return Ok(());
    }
    keep(client, &name, None).await?;
    output.line(format!("token of account '{name}' deleted"))
}

/// Sets or removes the hash of a primary token. The audit shows no data of Secrets, so an annotation says whose it is.
async fn keep(client: &Client, account: &str, hash: Option<&str>) -> Result<Value, ApiError> {
    let what = hash.map_or_else(|| "deleted".to_owned(), |hash| format!("is {}", Digest::of(hash.as_bytes()).short()));
    let annotations = json!({TOKEN_IDS_ANNOTATION: format!("primary token of {account} {what}")});
    client.patch(&address(), &json!({"metadata": {"annotations": annotations}, "data": {account: hash}})).await
}

async fn find(client: &Client, name: &str) -> Result<Option<Value>> {
    match client.find(&at(name, "")).await {
        Err(ApiError::UnknownPath { .. }) => {
            Ok(of_older_hub(client).await?.into_iter().find(|it| json::text(it, &["name"]) == name))
        }
        found => Ok(found?),
    }
}

/// A hub without the paths of accounts has primary tokens alone.
async fn of_older_hub(client: &Client) -> Result<Vec<Value>> {
    let secret = client.get(&address()).await?;
    let names = json::at(&secret, &["data"]).and_then(Value::as_object).into_iter().flatten().map(|(name, _)| name);
    Ok(names
        .map(|name| json!({"name": name, "enabled": true, "capabilities": ["apiKey"], "tokens": [{"id": name}]}))
        .collect())
}

/// Of that one, nobody knows when it was made.
fn has_primary_token(account: &Value) -> bool {
    view::items(account, &["tokens"]).any(|token| token.get("issuedAt").is_none())
}

fn enabled(account: &Value) -> String {
    (account.get("enabled") == Some(&Value::Bool(true))).to_string()
}

fn capabilities(account: &Value) -> String {
    view::items(account, &["capabilities"]).filter_map(Value::as_str).collect::<Vec<_>>().join(", ")
}

fn at(account: &str, rest: &str) -> String {
    format!("{ACCOUNTS_PATH}/{}{rest}", percent::encode(account))
}

fn unknown(name: &str) -> Failure {
    Failure::new(format!("account '{name}' does not exist: see `windlass account list`"))
}

/// Names are keys of a Secret.
fn check_name(name: &str) -> Result<()> {
    let fits = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if name.is_empty() || name.len() > NAME_MAX || !name.chars().all(fits) {
        let message =
            format!("{name:?} is no name of an account: write letters, digits, '-', '_' and '.', at most {NAME_MAX}");
        return Err(Failure::usage(message).into());
    }
    Ok(())
}

/// 256 random bits, in the form of the hub's own tokens.
fn new_token() -> Result<String> {
    let mut random = [0; 32];
    let filled = SystemRandom::new().fill(&mut random);
    filled.map_err(|_| anyhow::anyhow!("the system gives no random numbers")).context("cannot make a token")?;
    Ok(format!("wla_{}", URL_SAFE_NO_PAD.encode(random)))
}

fn address() -> String {
    path(Kind::Secret, Some(CONTROL_NAMESPACE), Some(ACCOUNTS))
}

const ACCOUNTS_PATH: &str = "/apis/windlass.io/v1alpha1/accounts";
/// Secret with the hashes of primary tokens, by account.
const ACCOUNTS: &str = "windlass-accounts";
const NAME_MAX: usize = 63;
