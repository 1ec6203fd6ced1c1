//! Sets up logging: `tracing` output on standard error, as text or JSON, filtered by `RUST_LOG`.

mod recent;

use std::{
    io::IsTerminal as _,
    sync::{Mutex, PoisonError},
};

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

use self::recent::RecentRecords;
pub(crate) use self::recent::recent_records;
use crate::config::LogFormat;

/// The log filter that applies if `RUST_LOG` is not set: info for the agent, and warnings for libraries. The
/// Kubernetes client and the certificate verifier are off, because they log every failed request, and the agent reports
/// these failures itself. The client's TLS warnings, such as a CA bundle that cannot be reloaded, stay on.
const FILTER_DEFAULT: &str = "warn,windlass_agent=info,windlass_metrics=info,\
    kube_client::client=off,kube_client::client::tls=warn,rustls_platform_verifier=off";

/// The name of the agent's cluster as a JSON string, once the agent has read its identity.
static CLUSTER: Mutex<Option<String>> = Mutex::new(None);

/// The fields of a text log, with control characters escaped, so that an event is always one line.
#[derive(Debug)]
struct PrintableFields;

impl<'writer> FormatFields<'writer> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&printable::escaped(&mask_passwords(&text)))
    }
}

/// A JSON log format that adds the field `cluster` to each line, so that the logs of many agents can be searched
/// together.
struct WithCluster<Format>(Format);

impl<Context, Fields, Format> FormatEvent<Context, Fields> for WithCluster<Format>
where
    Context: Subscriber + for<'a> LookupSpan<'a>,
    Fields: for<'a> FormatFields<'a> + 'static,
    Format: FormatEvent<Context, Fields>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, Context, Fields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let cluster = CLUSTER.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let cluster = cluster.filter(|_| event.fields().all(|field| field.name() != "cluster"));
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        let line = printable::escaped(&mask_passwords(line.trim_end()));
        match line.strip_suffix('}').zip(cluster) {
            Some((members, cluster)) => writeln!(writer, "{members},\"cluster\":{cluster}}}"),
            None => writeln!(writer, "{line}"),
        }
    }
}

/// Sets the `cluster` field of all later JSON log lines.
pub(crate) fn set_cluster(name: &str) {
    *CLUSTER.lock().unwrap_or_else(PoisonError::into_inner) = Some(serde_json::Value::from(name).to_string());
}

/// Installs the global log subscriber. An existing subscriber is kept, because one process may run several agents.
pub fn install(format: LogFormat) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(FILTER_DEFAULT));
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let builder = fmt::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(colour);
    let installed = match format {
        LogFormat::Text => builder.fmt_fields(PrintableFields).finish().with(RecentRecords).try_init(),
        LogFormat::Json => {
            builder.json().flatten_event(true).map_event_format(WithCluster).finish().with(RecentRecords).try_init()
        }
    };
    if installed.is_err() {
        tracing::debug!("logging is already set up in this process; keeping the existing setup");
    }
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber::with_default};

    use super::*;

    #[test]
    fn the_default_filter_hides_failed_requests_of_libraries() {
        with_default(fmt::fmt().with_env_filter(EnvFilter::new(FILTER_DEFAULT)).finish(), || {
            assert!(!enabled!(target: "kube_client::client::builder", Level::ERROR));
            assert!(!enabled!(target: "rustls_platform_verifier::verification::others", Level::ERROR));
            assert!(enabled!(target: "kube_client::client::tls::rustls_tls", Level::WARN));
            assert!(enabled!(target: "windlass_metrics::listener", Level::INFO));
        });
    }
}
