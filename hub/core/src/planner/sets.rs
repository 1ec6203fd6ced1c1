//! From an ApplicationSet's generated Applications to what is proposed. A generator that fails, or turns empty where it was not,
//! changes and deletes nothing; an Application that comes out wrong is told, and holds up none of the others; what takes Applications
//! away stays within the brake, or waits for an approval as a whole.

pub mod capacity;
mod content;
mod report;
mod withdrawals;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::Value;
use windlass_generate::{GenerateError, Generated, GeneratorRun};
use windlass_protocol::{
    ids::Digest,
    resource::{ApplicationSetSpec, ApplicationsSync, Kind},
    time::Millis,
};

use self::{content::Content, report::Report, withdrawals::Withdrawals};
use crate::{
    brake,
    command::{Command, Part, Undeletion, Withdrawal, Write},
    feature::Feature,
    state::{ObjectKey, ObjectRecord, State},
};

/// Problems that a condition lists. One for every Application would make the status too large to store.
const PROBLEMS_MAX: usize = 20;

/// What to do for one ApplicationSet, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetPlan {
    /// What is taken away or brought back; relies on the set being as it was seen. When one is refused, nothing else may follow.
    pub first: Vec<Command>,
    /// Writes of Applications; each may be proposed alone.
    pub writes: Vec<Write>,
    /// Writes of the set's own status and annotations, to be proposed together; rely on the set being as it was seen.
    pub report: Vec<Write>,
    /// Applications that are as the set wants them, by what they are made of.
    pub settled: BTreeMap<Digest, String>,
    /// What those in `writes` are made of, by name.
    pub written: BTreeMap<String, Digest>,
    /// What it would make, and somebody else has.
    pub taken: Vec<ObjectKey>,
}

/// Compares what was generated with what is there. `new_uid` gives uids for new Applications, `wall` times of conditions.
pub fn plan(
    state: &State,
    key: &ObjectKey,
    set: &Arc<ObjectRecord>,
    spec: &ApplicationSetSpec,
    run: &GeneratorRun,
    wall: Millis,
    new_uid: impl FnMut() -> String,
) -> SetPlan {
    let GeneratorRun { result, counts, .. } = run;
    let mut report = Report::new(key, set, wall);
    let Ok(generated) = result else { return SetPlan { report: report.writes(run), ..SetPlan::default() } };
    let difference = Difference::of(state, (key, set), spec, (generated, run), new_uid);
    let withdrawals = Withdrawals::new(state, key, set, difference.withdrawn, report.emptied(counts));
    report.problems = difference.problems;
    if report.problems.len() > PROBLEMS_MAX {
        let more = report.problems.len() - PROBLEMS_MAX;
        report.problems.truncate(PROBLEMS_MAX);
        report.problems.push(format!("and {more} more"));
    }
    let mut plan = SetPlan { settled: difference.settled, ..SetPlan::default() };
    if !difference.made_again.is_empty() {
        plan.first.push(Command::Undelete {
            set: key.clone(),
            set_uid: set.uid.clone(),
            applications: difference.made_again,
            rollout: key.name.clone(),
            rollout_uid: String::new(),
        });
    }
    plan.written = difference.written;
    plan.taken = difference.taken;
    let made = difference.writes.iter().filter(|write| matches!(write, Write::Create { .. })).count();
    if let Some(why) = withdrawals.objection(made) {
        report.withhold(why, withdrawals.approval());
    } else {
        let first = withdrawals.proposals();
        report.accept(counts, first.is_empty());
        plan.first.extend(first);
        plan.writes = difference.writes;
    }
    plan.report = report.writes(run);
    plan
}

/// How the Applications of a set differ from what was generated.
#[derive(Debug, Default)]
struct Difference {
    writes: Vec<Write>,
    withdrawn: Vec<Withdrawal>,
    /// Held since an earlier run, and made again by this one.
    made_again: Vec<Undeletion>,
    problems: Vec<String>,
    taken: Vec<ObjectKey>,
    settled: BTreeMap<Digest, String>,
    written: BTreeMap<String, Digest>,
}

impl Difference {
    fn of(
        state: &State,
        (key, set): (&ObjectKey, &ObjectRecord),
        spec: &ApplicationSetSpec,
        (generated, run): (&[Generated], &GeneratorRun),
        mut new_uid: impl FnMut() -> String,
    ) -> Self {
        let sync = spec.sync_policy.as_ref().and_then(|policy| policy.applications_sync).unwrap_or_default();
        let content = Content::new(state, key, set, spec);
        let mut difference = Self { settled: run.unchanged.clone(), ..Self::default() };
        for one in generated {
            let app = ObjectKey::new(Kind::Application, one.namespace.as_str(), one.name.as_str());
            match state.object(&app) {
                None => {
                    let body = content.application(one, None).to_string();
                    difference.writes.push(Write::Create { key: app, uid: new_uid(), body, sealed: None });
                    difference.written.insert(one.name.clone(), one.made_of);
                }
                Some(record) if is_left(state, &app, record, &content, one) => {
                    difference.made_again.push(Undeletion { name: app.name.name, uid: String::new() });
                }
                Some(record) if !record.owners.contains(&set.uid) => {
                    let problem = format!("the Application {} exists and belongs to somebody else", app.name);
                    difference.problems.push(problem);
                    difference.taken.push(app);
                }
                Some(record) if record.deleting => {
                    if is_held(state, &app, record) {
                        difference.made_again.push(Undeletion { name: app.name.name, uid: String::new() });
                    }
                }
                Some(record) if may_update(sync) => {
                    if difference.update(app, record, &content.application(one, Some(&record.value()))) {
                        difference.written.insert(one.name.clone(), one.made_of);
                    } else {
                        difference.settled.insert(one.made_of, one.name.clone());
                    }
                }
                Some(_) => drop(difference.settled.insert(one.made_of, one.name.clone())),
            }
        }
        if may_delete(sync) {
            let made = generated.iter().map(|one| &one.name).chain(run.unchanged.values()).map(String::as_str);
            // One that comes out wrong is still wanted: it stays as it is.
            let refused = run.refused.iter().filter_map(GenerateError::application);
            let names: BTreeSet<&str> = made.chain(refused).collect();
            let gone = state.objects(Kind::Application, Some(&key.name.namespace)).filter(|(app, record)| {
                let ours = !record.deleting && record.owners.contains(&set.uid);
                ours && !names.contains(app.name.name.as_str()) && !brake::is_undeleted(record)
            });
            let gone = gone.map(|(app, record)| (app.name.name.clone(), record.uid.clone()));
            difference.withdrawn.extend(gone.map(|(name, uid)| Withdrawal { name, uid, body: None }));
        }
        difference
    }

    /// Says whether anything is to be done.
    fn update(&mut self, key: ObjectKey, record: &ObjectRecord, new: &Value) -> bool {
        let body = new.to_string();
        if body == record.body {
            return false;
        }
        if brake::moves(&record.value(), new) {
            self.withdrawn.push(Withdrawal { name: key.name.name, uid: record.uid.clone(), body: Some(body) });
        } else {
            self.writes.push(Write::Replace { key, part: Part::Main, body, sealed: None });
        }
        true
    }
}

/// Whether the deletion of an Application can still be taken back.
fn is_held(state: &State, key: &ObjectKey, record: &ObjectRecord) -> bool {
    let held = state.withdrawn(&key.name).filter(|held| held.uid == record.uid);
    record.deleting && held.is_some_and(|held| held.held_until.is_some())
}

/// Whether another set has let an Application go that is to run in the same place: it moves, and nothing of it is deleted.
fn is_left(state: &State, key: &ObjectKey, record: &ObjectRecord, content: &Content<'_>, wanted: &Generated) -> bool {
    state.has(Feature::MovesBetweenSets)
        && is_held(state, key, record)
        && !brake::moves(&record.value(), &content.application(wanted, None))
}

const fn may_update(sync: ApplicationsSync) -> bool {
    matches!(sync, ApplicationsSync::Sync | ApplicationsSync::CreateUpdate)
}

const fn may_delete(sync: ApplicationsSync) -> bool {
    matches!(sync, ApplicationsSync::Sync | ApplicationsSync::CreateDelete)
}
