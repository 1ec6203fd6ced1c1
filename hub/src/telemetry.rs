//! Sets up structured logging to stderr, filtered by `RUST_LOG`.

use std::io::IsTerminal as _;

use serde_json::{Map, Value};
use tracing::{Event, Subscriber};
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    fmt::{
        self, FmtContext, FormatEvent, FormatFields,
        format::{DefaultFields, Writer},
    },
    layer::SubscriberExt as _,
    registry::LookupSpan,
    util::SubscriberInitExt as _,
};
use windlass_formats::printable;
use windlass_model::repository_url::mask_passwords;

use crate::config::LogFormat;

/// Installs the global log subscriber. Does nothing if one is already installed.
pub fn install(format: LogFormat) {
    let filter = EnvFilter::try_from_default_env()
        // openraft logs an unreachable peer ten times per second. The hub logs membership changes and failures itself.
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=off,gix=warn,quinn=warn,h2=warn,hyper=warn"));
    let registry = tracing_subscriber::registry().with(filter);
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let result = match format {
        LogFormat::Text => {
            let layer = fmt::layer().fmt_fields(PrintableFields);
            registry.with(layer.with_writer(std::io::stderr).with_ansi(colour)).try_init()
        }
        LogFormat::Json => {
            let layer = fmt::layer().json().map_event_format(WithTopLevelFields);
            registry.with(layer.with_writer(std::io::stderr)).try_init()
        }
    };
    // This fails only if a test or the demo has already installed a subscriber.
    drop(result);
}

/// The fields of a text log, with control characters escaped, so that an event is always one line.
#[derive(Debug)]
pub struct PrintableFields;

impl<'writer> FormatFields<'writer> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&printable::escaped(&mask_passwords(&text)))
    }
}

/// A JSON log format that repeats the members of `fields` at the top level. Agents log them there, so one query finds
/// the lines of both, and queries that read `fields` keep working.
struct WithTopLevelFields<Format>(Format);

impl<S, N, Format> FormatEvent<S, N> for WithTopLevelFields<Format>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    Format: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> std::fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        let line = with_top_level_fields(&line).unwrap_or(line);
        writeln!(out, "{}", printable::escaped(&mask_passwords(line.trim_end())))
    }
}

fn with_top_level_fields(line: &str) -> Option<String> {
    let line: Map<String, Value> = serde_json::from_str(line).ok()?;
    let mut merged = line.get("fields")?.as_object()?.clone();
    merged.extend(line);
    Some(Value::Object(merged).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_cannot_forge_a_line_of_the_text_log() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let writer = std::sync::Arc::new(file.reopen().unwrap());
        let log = fmt::fmt().fmt_fields(PrintableFields).with_ansi(false).with_writer(writer).finish();
        let text = "failed\u{1b}[2J\nINFO forged";
        tracing::subscriber::with_default(log, || tracing::warn!(error = %text, "{text}"));
        let written = std::fs::read_to_string(file.path()).unwrap();
        assert!(written.lines().count() == 1 && !written.contains('\u{1b}'), "{written}");
        assert_eq!(written.matches("\\nINFO forged").count(), 2, "{written}");
    }

    #[test]
    fn a_json_line_has_its_fields_in_both_places() {
        let fields = json!({"message": "synced", "cluster": "east", "level": "own"});
        let line = with_top_level_fields(&json!({"level": "INFO", "fields": fields}).to_string()).unwrap();
        let expected = json!({"level": "INFO", "message": "synced", "cluster": "east", "fields": fields});
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), expected);
    }
}
