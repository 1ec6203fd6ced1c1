//! Runs the scripts that users write for Argo CD: Lua health checks and resource actions, and jq path expressions.
//!
//! A Lua pattern or jq filter that never finishes cannot be interrupted from inside its interpreter. Both therefore run
//! in a child process of the same binary. The child starts at the first request, is reused, and exits if a script takes
//! too long.
//!
//! ```text
//! Interpreter::ask ── frame ──► serve_if_asked: lua, jq
//!        ▲                            │ exits after 1 s of CPU time
//!        └────────── frame ───────────┘
//! ```
//!
//! Tenants write jq expressions, so reconcilers run them through the [`JqScheduler`].
//!
//! [`Jsonnet`] needs far more time and memory, and many renderings run concurrently, so each evaluation gets its own
//! process. So does each chart that an agent renders.

mod chart;
mod child;
mod frame;
mod jq;
mod jsonnet;
mod lua;
mod parent;
mod scheduler;
mod scripts;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::{
    chart::{ChartError, render_chart, serve_chart_if_child},
    child::serve_if_child,
    jsonnet::{Jsonnet, serve_jsonnet_if_child},
    parent::Interpreter,
    scheduler::{JqScheduler, ScheduledScripts},
    scripts::{Change, Scripts, merge_patch},
};

/// The CPU time limit for one Lua or jq evaluation. Argo CD also allows one second.
pub const LIMIT: std::time::Duration = std::time::Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
enum ScriptRequest {
    /// Run a health script on an object. The result is a table or null.
    Health { script: String, object: Value },
    /// Run a discovery script, which lists the actions available for an object.
    Offers { script: String, object: Value },
    /// Run an action script on an object.
    Act { script: String, object: Value, parameters: BTreeMap<String, String> },
    /// Evaluate a jq path expression on an object. The result is a list of JSON pointers.
    Paths { expression: String, object: Value },
}

impl ScriptRequest {
    const fn object(&self) -> &Value {
        match self {
            Self::Health { object, .. }
            | Self::Offers { object, .. }
            | Self::Act { object, .. }
            | Self::Paths { object, .. } => object,
        }
    }
}

/// An error in running a Lua script or jq expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InterpreterError {
    /// The script has a syntax error.
    #[error("{0}")]
    Syntax(String),
    /// The script raised an error for this object.
    #[error("{0}")]
    Failed(String),
    /// The script exceeded its time or memory limit.
    #[error("{0}")]
    Stopped(String),
    /// The child process could not be started.
    #[error("cannot start the process that runs Lua and jq scripts: {0}")]
    Unavailable(String),
}
