//! Plays one history in both products, and reports its first undocumented difference.

use std::collections::{BTreeSet, VecDeque};

use anyhow::{Result, ensure};
use serde_json::json;

use super::{
    cluster::{self, Product, Twin},
    history::{Edits, Event, Inputs, Step},
    installation::{CommandResult, Installation},
    outcome::Outcome,
    round::{Round, RoundResult},
    writers::OtherWriter,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Playing,
    /// A documented difference has left the twins in states that cannot be compared any more.
    Diverged,
    Failed,
}

pub(super) struct Player<'a> {
    name: &'a str,
    /// The command that runs the test again.
    command: &'a str,
    remaining: VecDeque<Step>,
    twins: [Twin; 2],
    inputs: Inputs,
    revision: String,
    last_round: RoundResult,
    rounds: usize,
    used_exceptions: BTreeSet<&'static str>,
    progress: Progress,
    /// In a replay, the round that failed the first time, and Argo CD's outcome in it.
    first_failure: Option<(usize, Outcome)>,
}

impl<'a> Player<'a> {
    pub(super) fn new(name: &'a str, steps: &[Step], command: &'a str) -> Self {
        Self {
            name,
            command,
            remaining: steps.iter().cloned().collect(),
            first_failure: None,
            twins: Product::BOTH.map(|product| Twin::new(product, name)),
            inputs: Inputs::default(),
            revision: String::new(),
            last_round: RoundResult::default(),
            rounds: 0,
            used_exceptions: BTreeSet::new(),
            progress: Progress::Playing,
        }
    }

    /// Returns a player that repeats this history, if it has failed with a difference.
    ///
    /// Argo CD sometimes acts on a stale cache, and then runs a Job twice or fails a sync. The replay passes only if it is
    /// Argo CD's result that changes, so it hides no race in Windlass.
    pub(super) fn replay(&self) -> Option<Self> {
        if self.last_round.unexplained.is_empty() {
            return None;
        }
        let mut replay = Self::new(self.name, &self.inputs.steps, self.command);
        replay.remaining.extend(self.remaining.iter().cloned());
        replay.first_failure = Some((self.rounds, self.last_round.outcomes[0].clone()));
        Some(replay)
    }

    pub(super) const fn name(&self) -> &str {
        self.name
    }

    pub(super) const fn rounds(&self) -> usize {
        self.rounds
    }

    pub(super) const fn used_exceptions(&self) -> &BTreeSet<&'static str> {
        &self.used_exceptions
    }

    /// Returns whether the history has failed, or has steps left because it awaits the events in the wrong order.
    pub(super) fn has_failed(&self) -> bool {
        self.progress == Progress::Failed || (self.progress == Progress::Playing && !self.remaining.is_empty())
    }

    pub(super) fn awaits(&self, next: Event) -> bool {
        self.progress == Progress::Playing
            && matches!(self.remaining.front(), Some(Step::Await { event, .. }) if *event == next)
    }

    /// Plays the steps up to the next event.
    pub(super) async fn advance(&mut self, installation: &Installation) {
        while self.progress == Progress::Playing
            && let Some(step) = self.remaining.pop_front_if(|step| !matches!(step, Step::Await { .. }))
        {
            if let Err(error) = Box::pin(self.play(installation, &step)).await {
                self.fail(&error);
            }
        }
    }

    /// Adds an event to the history, even if the history does not await it, and makes the commit that goes with it.
    pub(super) fn begin_event(&mut self, installation: &Installation, event: Event) -> Result<()> {
        if self.progress != Progress::Playing {
            return Ok(());
        }
        let awaited = if self.awaits(event) { self.remaining.pop_front() } else { None };
        self.record(installation, awaited.unwrap_or_else(|| Step::Await { event, meanwhile: Edits::new() }))
    }

    pub(super) async fn finish_event(&mut self, installation: &Installation) {
        if self.progress == Progress::Playing
            && let Err(error) = Box::pin(self.compare(installation, Default::default())).await
        {
            self.fail(&error);
        }
    }

    async fn play(&mut self, installation: &Installation, step: &Step) -> Result<()> {
        if self.revision.is_empty() {
            for twin in &self.twins {
                cluster::create_namespace(&installation.site.plane.client(), twin).await?;
            }
        }
        self.record(installation, step.clone())?;
        let [argo_cd, windlass] = self.twins.each_ref().map(|twin| self.act(installation, twin, step));
        let commands = tokio::try_join!(argo_cd, windlass)?;
        self.compare(installation, commands.into()).await
    }

    /// Adds a step to the inputs, and commits its edits.
    fn record(&mut self, installation: &Installation, step: Step) -> Result<()> {
        self.inputs.push(step);
        if self.inputs.last_edits().is_some() {
            let files = self.twins.iter().map(|twin| {
                let manifests = self.inputs.manifests.0.values();
                let documents: String = manifests.map(|manifest| format!("---\n{}\n", twin.render(manifest))).collect();
                (format!("{}/all.yaml", twin.name), documents.into_bytes())
            });
            self.revision = installation.git.import(self.name, "main", files)?;
        }
        Ok(())
    }

    async fn act(&self, installation: &Installation, twin: &Twin, step: &Step) -> Result<CommandResult> {
        let (writer, manifests) = (OtherWriter { installation, twin }, &self.inputs.manifests);
        match step {
            Step::Commit(_) | Step::Await { .. } => {}
            Step::Install(tool) => writer.install(tool, manifests).await?,
            Step::Application(policy) => installation.apply_application(twin, self.name, policy).await?,
            Step::Hotfix { by, field, value } => return writer.hotfix(*by, field, value, manifests).await,
            Step::Delete(resource) => writer.delete(resource).await?,
            Step::Autoscaler(exists) => writer.set_autoscaler(*exists).await?,
            Step::Scale(replicas) => writer.scale(*replicas, self.inputs.has_autoscaler).await?,
            Step::Webhook(webhook) => {
                cluster::select_webhook(&installation.site.plane.client(), twin, *webhook).await?
            }
            Step::Argocd(command) => {
                let mut arguments: Vec<&str> = ["app"].into_iter().chain(command.split(' ')).collect();
                arguments.insert(2, &twin.name);
                // Only a wait that cannot succeed gets a timeout, so that a slow machine changes no exit code.
                let before = &self.last_round.outcomes[usize::from(twin.product == Product::Windlass)];
                if self.inputs.ran("wait") && (before.sync_status() != "Synced" || before.health() != "Healthy") {
                    arguments.push("--timeout=3");
                }
                return installation.argocd(twin, &arguments).await;
            }
        }
        Ok(CommandResult::default())
    }

    async fn compare(&mut self, installation: &Installation, commands: [CommandResult; 2]) -> Result<()> {
        if !self.inputs.has_application {
            return Ok(());
        }
        if self.inputs.last_edits().is_some() {
            installation.hub.push_event(&installation.git.repository_url(self.name), &self.revision).await?;
            installation.refresh(&self.twins[0]).await?;
        }
        self.rounds += 1;
        let Self { twins, inputs, revision, last_round: previous, .. } = &*self;
        self.last_round = Round { installation, twins, inputs, revision, previous, commands }.settle().await?;
        ensure!(
            self.last_round.unexplained.is_empty(),
            "The twins differ after the last step:\n{}",
            self.last_round.describe()
        );
        if let Some((round, argo_cd)) = &self.first_failure
            && *round == self.rounds
        {
            let has_changed = !argo_cd.differences(&self.last_round.outcomes[0]).is_empty();
            ensure!(has_changed, "Argo CD has repeated its result, but Windlass agreed only in the replay.");
        }
        for (difference, exception) in &self.last_round.accepted {
            if self.used_exceptions.insert(exception.id) {
                println!(
                    "accepted as {} in {}, after {}: {difference}",
                    exception.id,
                    self.name,
                    json!(self.inputs.steps.last())
                );
            }
            if exception.ends_history {
                self.progress = Progress::Diverged;
            }
        }
        Ok(())
    }

    fn fail(&mut self, error: &anyhow::Error) {
        self.progress = Progress::Failed;
        let Self { name, command, .. } = self;
        let steps: String = self.inputs.steps.iter().map(|step| format!("  - {}\n", json!(step))).collect();
        eprintln!("\n{name}:\n{steps}{error:#}\nRepeat it with: WINDLASS_TWIN_ONLY={name} {command}");
    }
}
