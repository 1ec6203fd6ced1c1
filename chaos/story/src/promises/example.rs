//! Builds the short histories in which each promise is shown to fail.

use std::time::Duration;

use crate::{
    blueprint::{Blueprint, FIRST_CLUSTERS, Field, Layout, Shape, Slot, application, is_broken},
    history::{Condition, Entry, Event, History, Request, Restore, Verb, Version},
    views::{ApplicationView, RolloutView},
};

/// A history in which each tenant is named after its cluster, and each commit after the index of its version.
#[derive(Debug)]
pub(super) struct Example {
    pub(super) history: History,
    time: Duration,
}

impl Example {
    /// Returns a history in which the first version has been installed.
    pub(super) fn converged() -> Self {
        let layout = Layout {
            shape: Shape::TenantFiles,
            has_parent: true,
            has_database: false,
            has_hook: false,
            has_stores: false,
        };
        let (mut story, first) = (Self { history: History::new(layout), time: Duration::ZERO }, Blueprint::first());
        story.commit(|_| {});
        for slot in first.slots() {
            story.write(&slot.tenant, slot.field, first.wanted(&slot).as_deref());
        }
        for tenant in FIRST_CLUSTERS {
            story.deploy(tenant, &first.web).report(tenant, "Synced");
        }
        story.rollout("first", |view| view.phase = "Succeeded".to_owned());
        story.push(Event::Converged);
        story
    }

    pub(super) fn push(&mut self, event: Event) -> &mut Self {
        self.history.push(Entry { time: self.time, event });
        self
    }

    pub(super) fn wait(&mut self, duration: Duration) -> &mut Self {
        self.time += duration;
        self
    }

    fn head(&self) -> String {
        (self.history.versions.len() - 1).to_string()
    }

    pub(super) fn commit(&mut self, change: impl FnOnce(&mut Blueprint)) -> &mut Self {
        let mut blueprint = self.history.versions.last().map_or_else(Blueprint::first, |(_, it)| it.blueprint.clone());
        change(&mut blueprint);
        let commit = self.history.versions.len().to_string();
        self.push(Event::Published(Box::new(Version { blueprint, commit, summary: String::new() })))
    }

    /// Commits an image, and completes its rollout, which is named after it.
    pub(super) fn release(&mut self, image: &str) -> &mut Self {
        self.commit(|next| image.clone_into(&mut next.web)).rollout(image, |_| {}).decide(Verb::Approve, image);
        for tenant in FIRST_CLUSTERS {
            self.deploy(tenant, image).report(tenant, "Synced");
        }
        self.rollout(image, |view| view.phase = "Succeeded".to_owned()).push(Event::Converged)
    }

    pub(super) fn write(&mut self, tenant: &str, field: Field, value: Option<&str>) -> &mut Self {
        self.push(Event::Wrote { slot: slot(tenant, field), value: value.map(str::to_owned), is_sync: true })
    }

    /// Writes the main image, which becomes ready unless it is broken.
    pub(super) fn deploy(&mut self, tenant: &str, image: &str) -> &mut Self {
        self.write(tenant, Field::Web, Some(image));
        if !is_broken(image, tenant) {
            self.push(Event::Ready { slot: slot(tenant, Field::Web), image: image.to_owned() });
        }
        self
    }

    pub(super) fn drift(&mut self, tenant: &str) -> &mut Self {
        self.push(Event::Wrote { slot: slot(tenant, Field::Replicas), value: Some("9".to_owned()), is_sync: false })
    }

    /// Shows a healthy Application that was compared with the newest commit.
    pub(super) fn report(&mut self, tenant: &str, sync: &str) -> &mut Self {
        let view = ApplicationView {
            sync: sync.to_owned(),
            health: "Healthy".to_owned(),
            commit: self.head(),
            cluster: tenant.to_owned(),
            namespace: format!("{tenant}-0"),
            operation: "Succeeded".to_owned(),
            ..ApplicationView::default()
        };
        self.push(Event::Application(application(tenant), Some(view)))
    }

    /// Shows a rollout of the newest commit to all tenants.
    pub(super) fn rollout(&mut self, name: &str, change: impl FnOnce(&mut RolloutView)) -> &mut Self {
        let members = FIRST_CLUSTERS.map(str::to_owned).into();
        let mut view = RolloutView { commit: self.head(), members, ..RolloutView::default() };
        change(&mut view);
        self.push(Event::Rollout(name.to_owned(), Some(view)))
    }

    pub(super) fn switch(&mut self, condition: Condition, is_on: bool) -> &mut Self {
        self.push(Event::Switched(condition, is_on))
    }

    /// Restores the backup that was made at the moment `backup`.
    pub(super) fn restore(&mut self, backup: usize) -> &mut Self {
        self.push(Event::Restored(Restore { backup, is_revert: false, was_quiet: true }))
            .switch(Condition::Unreviewed, true)
    }

    pub(super) fn begin(&mut self, request: Request) -> &mut Self {
        self.push(Event::Began { request, line: String::new() })
    }

    pub(super) fn end(&mut self, code: i32, output: &str) -> &mut Self {
        self.push(Event::Ended { code: Some(code), output: output.to_owned(), errors: String::new() })
    }

    pub(super) fn run(&mut self, request: Request, output: &str) -> &mut Self {
        self.begin(request).end(0, output)
    }

    pub(super) fn decide(&mut self, verb: Verb, rollout: &str) -> &mut Self {
        self.run(Request::Decide(verb, rollout.to_owned()), "")
    }
}

pub(super) fn slot(tenant: &str, field: Field) -> Slot {
    Slot { cluster: tenant.to_owned(), tenant: tenant.to_owned(), namespace: 0, field }
}
