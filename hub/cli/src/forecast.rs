//! Sends a command's writes, after the hub has forecast them and the user has confirmed any harmful effect.
//!
//! | mode | forecast | requests |
//! |---|---|---|
//! | `--dry-run` | printed to stdout | none |
//! | terminal | printed with a question, if it is harmful | bound to the forecast |
//! | no terminal, or `--yes` | none | sent directly |

mod text;
pub(crate) mod wording;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde_json::{Value, json};
use windlass_decide::change_plan::Forecast;

use self::wording::Creation;
use crate::{
    client::{ActionOutcome, ApiError, Client, WriteRequest},
    output::{Document, Output},
};

/// The flags of a command that writes through a [`Writer`].
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct WriteFlags {
    /// Print the forecast of what the command would do, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Proceed without a forecast and its confirmation prompt
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl WriteFlags {
    /// Returns the flags of a command with a dry run of its own, whose requests need no confirmation.
    pub(crate) const fn with_own_dry_run(is_dry_run: bool, yes: bool) -> Self {
        Self { dry_run: false, yes: yes || is_dry_run }
    }

    pub(crate) fn writer<'a>(self, client: &'a Client, output: &'a mut Output) -> Writer<'a> {
        let (format, creation, always_asks, has_sent, confirmation, revised) = Default::default();
        Writer { client, output, flags: self, format, creation, always_asks, has_sent, confirmation, revised }
    }
}

/// The reason why a [`Writer`] ends its command. A command that continues after errors must return this one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stop {
    /// The dry run is complete, and the command succeeds.
    #[error("dry run: nothing was changed")]
    DryRun,
    #[error("the hub would refuse {}", wording::count(*.0, "request"))]
    Refused(usize),
    #[error("cancelled: nothing was changed")]
    Cancelled,
    #[error("cancelled: the remaining changes were not made")]
    CancelledPartly,
    #[error("cannot forecast the effect: {0}\nNothing was changed. To proceed without a forecast, pass --yes")]
    NoForecast(ApiError),
}

/// The sender of one command's writes.
pub(crate) struct Writer<'a> {
    pub(crate) client: &'a Client,
    pub(crate) output: &'a mut Output,
    flags: WriteFlags,
    format: Option<Document>,
    creation: Creation,
    always_asks: bool,
    has_sent: bool,
    /// The confirmation of the reviewed requests.
    confirmation: Option<String>,
    /// The confirmations that replace it for single API paths, after a refusal.
    revised: BTreeMap<String, String>,
}

impl Writer<'_> {
    /// Sets the format in which a dry run prints its forecast.
    pub(crate) fn with_format(self, format: Option<Document>) -> Self {
        Self { format, ..self }
    }

    /// Words the forecast for an undeletion, which creates only Applications that existed before.
    pub(crate) fn restoring(self) -> Self {
        Self { creation: Creation::Restore, ..self }
    }

    /// Asks even if the forecast is harmless, for a command with its own reason to ask.
    pub(crate) const fn always_ask(&mut self) {
        self.always_asks = true;
    }

    /// Returns whether the requests are forecast. A command need not prepare them for [`Self::review`] otherwise.
    pub(crate) fn is_reviewing(&self) -> bool {
        self.flags.dry_run || (self.output.is_interactive() && !self.flags.yes)
    }

    /// Fails in a script that has not confirmed a deletion with `--yes`.
    pub(crate) fn require_yes(&self, question: &str) -> Result<()> {
        if self.output.deletes_like_argocd() { Ok(()) } else { self.require_explicit_yes(question) }
    }

    /// Like [`Self::require_yes`], but also under the name `argocd`, for a deletion that Argo CD does not have.
    pub(crate) fn require_explicit_yes(&self, question: &str) -> Result<()> {
        if self.is_reviewing() || self.flags.yes {
            return Ok(());
        }
        Err(Output::missing_terminal(question).into())
    }

    /// Forecasts all requests of a command together, and asks at most once.
    ///
    /// # Errors
    /// Returns a [`Stop`] unless the requests are to be sent.
    pub(crate) async fn review(&mut self, requests: &[WriteRequest]) -> Result<()> {
        if !self.is_reviewing() || self.confirmation.is_some() {
            return Ok(());
        }
        let forecast = match requests {
            [] => Ok(Forecast::default()),
            _ => Box::pin(self.client.forecast(requests)).await,
        };
        if self.flags.dry_run {
            return Err(self.finish_dry_run(&forecast.context("cannot forecast the effect")?, requests)?.into());
        }
        let forecast = forecast.map_err(Stop::NoForecast)?;
        // Sending a refused request changes nothing, and reports its error.
        let is_refused = !requests.is_empty() && forecast.refusals.len() == requests.len();
        if forecast.harmful || (self.always_asks && !is_refused) {
            self.ask(&forecast, requests)?;
        }
        self.confirmation = Some(forecast.confirmation);
        Ok(())
    }

    /// Sends a request and returns the hub's response. It is reviewed first, unless the command has had its review.
    ///
    /// # Errors
    /// The outer error ends the command, and the inner one is that of the request.
    pub(crate) async fn send(&mut self, request: &WriteRequest) -> Result<Result<Value, ApiError>> {
        let requests = std::slice::from_ref(request);
        self.review(requests).await?;
        loop {
            let Some(confirmation) = self.revised.get(request.path()).or(self.confirmation.as_ref()) else {
                return Ok(Box::pin(self.client.send(request)).await);
            };
            match Box::pin(self.client.send_confirmed(request, confirmation)).await? {
                ActionOutcome::Handled(response) => {
                    self.has_sent |= response.is_ok();
                    return Ok(response);
                }
                ActionOutcome::Changed(forecast) => {
                    self.output.print_message("The hub has refused the request, because its effect has changed:");
                    self.ask(&forecast, requests)?;
                    self.revised.insert(request.path().to_owned(), forecast.confirmation);
                }
            }
        }
    }

    /// Adds the forecast to a command's own dry run, on stderr. It does not affect that command's result.
    pub(crate) async fn mention(&mut self, requests: &[WriteRequest]) -> Result<()> {
        if requests.is_empty() {
            return Ok(());
        }
        self.output.flush()?;
        match Box::pin(self.client.forecast(requests)).await {
            Ok(forecast) if text::has_only_objects(&forecast) => {}
            Ok(forecast) => self.output.print_message(text::render(&forecast, requests, self.creation)),
            Err(error) => self.output.print_message(format!("Warning: cannot forecast the effect: {error}")),
        }
        Ok(())
    }

    /// Returns a sender for the reviewed requests that several tasks can share.
    pub(crate) fn shared(&self) -> SharedWriter {
        SharedWriter { client: self.client.clone(), confirmation: self.confirmation.clone() }
    }

    fn finish_dry_run(&mut self, forecast: &Forecast, requests: &[WriteRequest]) -> Result<Stop> {
        match self.format {
            Some(format) => self.output.document(format, &json!(forecast))?,
            None => self.output.line(text::render(forecast, requests, self.creation))?,
        }
        self.output.flush()?;
        self.output.print_message("Dry run: nothing was changed");
        Ok(if forecast.refusals.is_empty() { Stop::DryRun } else { Stop::Refused(forecast.refusals.len()) })
    }

    fn ask(&mut self, forecast: &Forecast, requests: &[WriteRequest]) -> Result<()> {
        self.output.flush()?;
        self.output.print_message(text::render(forecast, requests, self.creation));
        if self.output.confirm("Do you want to continue?")? {
            return Ok(());
        }
        Err(if self.has_sent { Stop::CancelledPartly } else { Stop::Cancelled }.into())
    }
}

/// A [`Writer`] after its review, for concurrent requests. It fails where a [`Writer`] would ask again.
pub(crate) struct SharedWriter {
    client: Client,
    confirmation: Option<String>,
}

impl SharedWriter {
    pub(crate) async fn send(&self, request: &WriteRequest) -> Result<Value> {
        let Some(confirmation) = &self.confirmation else { return Ok(Box::pin(self.client.send(request)).await?) };
        match Box::pin(self.client.send_confirmed(request, confirmation)).await? {
            ActionOutcome::Handled(response) => Ok(response?),
            ActionOutcome::Changed(_) => bail!("the effect has changed since the forecast: repeat this command"),
        }
    }
}
