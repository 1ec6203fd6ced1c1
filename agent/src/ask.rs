//! Answers the questions of a hub ([`windlass_protocol::ask`]): logs, Events, live objects, actions.
//!
//! Each question has a stream and a task of its own, which ends with the session, with the hub's half of the stream, or at its
//! deadline. Answers are made for objects of the named assignment only, and for what these own (the pods of a Deployment),
//! within the limits of the Application's project ([`scope`]). Nothing here writes to the control, blobs or receipts stream, nor
//! waits for anything that they wait for.

mod actions;
mod changes;
mod custom_actions;
mod events;
mod live;
mod logs;
mod owned;
mod owned_tree;
mod scope;
mod writer;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::timeout,
};
use windlass_engine::sync::Managed;
use windlass_protocol::{
    ask::{
        ANSWER_SECONDS, ASKS_MAX, AskControl, AskError, AskFailure, AskReply, AskRequest, AskScope, AskedAssignment,
        CREDIT_PARTS, FOLLOW_SECONDS,
    },
    ids::NamespacedName,
    manifest::ResourceKey,
    secrets,
};
use windlass_transport::{
    endpoint::Connection,
    stream::{FrameReceiver, FrameSender},
};

pub(crate) use self::scope::AssignmentAccess;
use self::writer::Writer;
use crate::{
    cluster::{ClusterError, ClusterPort, Discovery, Freshness},
    executor::{Command, Shared},
};

/// The question follows the opening of its stream at once.
const QUESTION_DEADLINE: Duration = Duration::from_secs(10);
/// The answer to a question is made within this time, before its first part.
const ANSWER_DEADLINE: Duration = Duration::from_secs(ANSWER_SECONDS);
/// An answer with an end is over after this time.
const WHOLE_DEADLINE: Duration = Duration::from_secs(300);
/// A followed log is over after this time.
const FOLLOW_DEADLINE: Duration = Duration::from_secs(FOLLOW_SECONDS);

/// What answering needs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Answers {
    port: Arc<dyn ClusterPort>,
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    /// The limits of the current request. They permit nothing until [`Self::within`] sets them.
    scope: Arc<AskScope>,
}

/// The objects of an assignment.
pub(crate) type View = BTreeMap<ResourceKey, Managed>;

/// An answer that can be given.
enum Ready {
    /// All of it.
    Lines(Vec<Vec<u8>>),
    Logs(logs::Logs),
    Live(live::Live),
}

impl Answers {
    pub(crate) fn new(port: Arc<dyn ClusterPort>, commands: mpsc::Sender<Command>, shared: Arc<Shared>) -> Self {
        Self { port, commands, shared, scope: Arc::default() }
    }

    /// Answers what the hub asks over a connection, until that ends.
    pub(crate) async fn serve(self, connection: Connection) {
        let mut streams = JoinSet::new();
        while let Ok((send, receive)) = connection.accept_bi().await {
            while streams.try_join_next().is_some() {}
            let is_full = streams.len() >= ASKS_MAX;
            streams.spawn(self.clone().stream(send, receive, is_full));
        }
    }

    async fn stream(self, mut send: FrameSender, mut receive: FrameReceiver, is_full: bool) {
        let mut scope = None;
        let received = match receive.recv_within::<AskRequest>(QUESTION_DEADLINE).await {
            Ok(Some(AskRequest::Scope { scope: given, .. })) => {
                scope = Some(given);
                receive.recv_within::<AskRequest>(QUESTION_DEADLINE).await
            }
            received => received,
        };
        let request = match received {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(error) => {
                tracing::debug!(%error, "a question of the hub cannot be read");
                let message = "the agent cannot read the question: upgrade it".to_owned();
                let _ = send.send(&AskReply::Failed { reason: AskFailure::TooOld, message }).await;
                return;
            }
        };
        // Receipts and the control stream go first where the link is narrow.
        send.set_priority(-1);
        let credit = Semaphore::new(places(CREDIT_PARTS));
        let asked = request.name();
        let ended = {
            let answering = self.answer(request, scope, &mut send, &credit, is_full);
            tokio::select! {
                answered = answering => Some(answered),
                () = control(&mut receive, &credit) => None,
            }
        };
        let last = match ended {
            None => {
                tracing::debug!(asked, "the hub does not want the answer any more");
                return;
            }
            Some(Ok(())) => AskReply::End,
            Some(Err(AskError { reason, message })) => {
                tracing::debug!(asked, ?reason, message, "a question has no answer");
                AskReply::Failed { reason, message }
            }
        };
        if send.send(&last).await.is_ok() {
            let _ = send.finish().await;
        }
    }

    async fn answer(
        &self,
        request: AskRequest,
        scope: Option<AskScope>,
        send: &mut FrameSender,
        credit: &Semaphore,
        is_full: bool,
    ) -> Result<(), AskError> {
        if is_full {
            let message = format!("the agent answers {ASKS_MAX} questions already");
            return Err(AskError::new(AskFailure::Limit, message));
        }
        let follows = request.follows();
        let preparing = Box::pin(async { self.within(request.of(), scope).await?.prepare(request).await });
        let ready = timeout(ANSWER_DEADLINE, preparing).await.map_err(|_| {
            let message = format!("the cluster did not give an answer within {ANSWER_SECONDS} s");
            AskError::new(AskFailure::Timeout, message)
        })??;
        let mut writer = Writer::new(send, credit, follows);
        writer.accept().await?;
        let writing = async {
            match ready {
                Ready::Lines(lines) => {
                    for line in lines {
                        writer.line(line).await?;
                    }
                }
                Ready::Logs(logs) => logs.write(&mut writer).await?,
                Ready::Live(live) => live.write(&mut writer).await?,
            }
            writer.flush().await
        };
        let limit = if follows { FOLLOW_DEADLINE } else { WHOLE_DEADLINE };
        timeout(limit, writing).await.unwrap_or_else(|_| {
            let message = format!("an answer ends after {} s: ask again for what follows", limit.as_secs());
            Err(AskError::new(AskFailure::Timeout, message))
        })
    }

    async fn prepare(&self, request: AskRequest) -> Result<Ready, AskError> {
        let view = self.permitted_part(self.view(request.of()).await?);
        match request {
            AskRequest::Logs { query, .. } => self.logs(&view, query).await.map(Ready::Logs),
            AskRequest::Events { object, uid, .. } => lines(&self.events(&view, object, &uid).await?),
            AskRequest::Live { keys, .. } => Ok(Ready::Live(self.live(view, &keys).await?)),
            AskRequest::Actions { object, .. } => lines(&self.offers(&view, &object).await?),
            AskRequest::Act { of, object, action, parameters, subject } => {
                tracing::info!(application = %of.application, %object, action, subject, "action asked for");
                self.act(&view, &object, &action, &parameters).await?;
                Ok(Ready::Lines(Vec::new()))
            }
            AskRequest::Tree { .. } => lines(&self.tree(&self.readable_part(view).await?).await?),
            AskRequest::Scope { .. } => Err(AskError::new(AskFailure::Invalid, "the request has two scopes")),
            AskRequest::Change { of, object, change, subject } => {
                // A patch may hold the values of a Secret.
                let deletes = matches!(change, windlass_protocol::ask::ObjectChange::Delete { .. });
                tracing::info!(application = %of.application, %object, deletes, subject, "change asked for");
                self.change(&view, &object, &change).await?;
                Ok(Ready::Lines(Vec::new()))
            }
        }
    }

    /// The objects of an assignment that is here.
    async fn view(&self, of: &AskedAssignment) -> Result<View, AskError> {
        self.query_executor(of, |application, uid, reply| Command::Managed { application, uid, reply }).await
    }

    /// Sends a command about an assignment to the executor, and returns the reply.
    async fn query_executor<T>(
        &self,
        of: &AskedAssignment,
        command: impl FnOnce(NamespacedName, String, oneshot::Sender<Option<T>>) -> Command,
    ) -> Result<T, AskError> {
        let (reply, answer) = oneshot::channel();
        let command = command(of.application.clone(), of.uid.clone(), reply);
        let stopped = || AskError::new(AskFailure::Unavailable, "the agent stops");
        self.commands.send(command).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?.ok_or_else(|| {
            let message = format!("Application {} has not reached its cluster yet", of.application);
            AskError::new(AskFailure::NotFound, message)
        })
    }

    async fn discovery(&self) -> Result<Arc<Discovery>, AskError> {
        self.port.discovery(Freshness::Cached).await.map_err(|error| failure(&error))
    }
}

/// Gives credit as the hub says; ends when the hub does not want the answer any more.
async fn control(receive: &mut FrameReceiver, credit: &Semaphore) {
    /// A hub never grants more than was sent.
    const CREDIT_MAX: usize = 64;
    while let Ok(Some(AskControl::More { parts })) = receive.recv::<AskControl>().await {
        let room = CREDIT_MAX.saturating_sub(credit.available_permits());
        credit.add_permits(places(parts).min(room));
    }
}

fn places(parts: u32) -> usize {
    usize::try_from(parts).unwrap_or(usize::MAX)
}

fn lines<T: serde::Serialize>(records: &[T]) -> Result<Ready, AskError> {
    records.iter().map(line).collect::<Result<_, _>>().map(Ready::Lines)
}

fn line<T: serde::Serialize>(record: &T) -> Result<Vec<u8>, AskError> {
    serde_json::to_vec(record).map_err(|error| AskError::new(AskFailure::Invalid, error.to_string()))
}

/// Returns the error without the values in `sources` if the object is a Secret.
fn redacted(error: AskError, key: &ResourceKey, sources: &[&serde_json::Value]) -> AskError {
    if secrets::is_secret_key(key) {
        AskError::new(error.reason, secrets::redact(&error.message, sources))
    } else {
        error
    }
}

/// What the cluster said, for the hub.
fn failure(error: &ClusterError) -> AskError {
    let reason = match error {
        ClusterError::NoKind { .. } => AskFailure::NotFound,
        ClusterError::Unreachable(_) | ClusterError::Busy { .. } => AskFailure::Unavailable,
        ClusterError::Timeout(_) => AskFailure::Timeout,
        ClusterError::Unreadable(_) | ClusterError::Hub => AskFailure::Invalid,
        ClusterError::Refused { code, .. } => match code {
            404 => AskFailure::NotFound,
            401 | 403 => AskFailure::Forbidden,
            409 => AskFailure::Conflict,
            408 | 429 | 500..=599 => AskFailure::Unavailable,
            _ => AskFailure::Invalid,
        },
    };
    AskError::new(reason, error.to_string())
}
