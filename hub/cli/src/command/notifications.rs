//! `windlass notifications`: lists the queued messages and the recent deliveries.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::Value;
use windlass_formats::{json, percent};

use crate::{
    client::Client,
    output::{Document, Output, Table},
};

const DELIVERIES: &str = "/apis/windlass.io/v1alpha1/notificationdeliveries";

#[derive(Debug, Subcommand)]
pub(crate) enum Notifications {
    /// List recent deliveries, oldest first, followed by the messages that are still queued
    #[command(visible_alias = "ls")]
    List(ListDeliveries),
}

#[derive(Args, Debug)]
pub(crate) struct ListDeliveries {
    /// Show only deliveries about objects whose kind, namespace or name contains this text
    #[arg(long, value_name = "TEXT")]
    object: Option<String>,
    /// Show only deliveries with this status; failed includes the pending ones whose last attempt has failed
    #[arg(long, value_parser = ["pending", "delivered", "failed"], ignore_case = true)]
    status: Option<String>,
    /// Show only the last COUNT deliveries
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    tail: Option<u64>,
    /// Print the deliveries as JSON or YAML
    #[arg(short, long, value_enum)]
    output: Option<Document>,
}

pub(crate) async fn run(client: &Client, command: Notifications, output: &mut Output) -> Result<()> {
    let Notifications::List(options) = command;
    let last = options.tail.map(|tail| tail.to_string());
    let filters = [("object", options.object), ("status", options.status), ("last", last)].into_iter();
    let query: Vec<String> =
        filters.filter_map(|(name, it)| Some(format!("{name}={}", percent::encode(&it?)))).collect();
    let list: Value = client.get(&format!("{DELIVERIES}?{}", query.join("&"))).await?;
    let items = list.get("items").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    if let Some(format) = options.output {
        return output.document(format, &Value::from(items));
    }
    if items.is_empty() {
        output.print_message("No notification deliveries found.");
        return Ok(());
    }
    let mut table = Table::new(&["TIME", "STATUS", "TRIGGER", "OBJECT", "DESTINATION", "ATTEMPTS", "ERROR"]);
    items.iter().for_each(|item| table.row(cells(item)));
    output.table(&table)
}

fn cells(item: &Value) -> [String; 7] {
    let text = |field| json::text(item, &[field]).to_owned();
    let count = |field| item.get(field).and_then(Value::as_u64).unwrap_or_default();
    let joined = |parts: &[&str], separator| {
        parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(separator)
    };
    let [kind, namespace, name] = ["kind", "namespace", "name"].map(|field| json::text(item, &["object", field]));
    let others = if count("messages") > 1 { format!("and {} more", count("messages") - 1) } else { String::new() };
    [
        text("createdAt"),
        text("status"),
        text("trigger"),
        joined(&[kind, &joined(&[namespace, name], "/"), &others], " "),
        joined(&[&text("settingsNamespace"), &joined(&[&text("service"), &text("recipient")], ":")], "/"),
        count("attempts").to_string(),
        text("error"),
    ]
}

#[cfg(test)]
mod tests {
    use super::cells;

    #[test]
    fn the_service_of_a_tenant_has_its_namespace() {
        for (namespace, expected) in [(None, "ops:all"), (Some("team"), "team/ops:all")] {
            let item = serde_json::json!({"service": "ops", "recipient": "all", "settingsNamespace": namespace});
            assert_eq!(cells(&item)[4], expected);
        }
    }
}
