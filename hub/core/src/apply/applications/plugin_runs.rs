//! Records the results of config management plugins. See [`crate::state::PluginRuns`].

use std::sync::Arc;

use windlass_model::ids::Digest;

use crate::{
    apply::{Transaction, within_limit},
    command::Rejection,
    state::{ObjectKey, PluginRun, PluginRunChange, PluginRuns},
};

impl Transaction {
    /// Stores or removes the runs of an Application. Does nothing if the Application no longer exists.
    pub(in crate::apply) fn record_plugin_run(
        &mut self,
        change: &PluginRunChange,
        remotes: Option<Digest>,
    ) -> Result<(), Rejection> {
        let PluginRunChange { application, uid, run, replaces } = change;
        if self.state.object(&ObjectKey::application(application)).is_none_or(|record| record.uid != *uid) {
            return Ok(());
        }
        let Some(run) = run else {
            self.state.plugin_runs.remove_mut(application);
            return Ok(());
        };
        within_limit(run.plugins.len())?;
        let target = self.state.assignment(application).and_then(|it| it.target.as_ref()).map(|bundle| bundle.digest);
        let mut record = PluginRuns { uid: uid.clone(), runs: self.state.plugin_runs(application, uid).to_vec() };
        record.add(PluginRun { remotes, ..run.clone() }, *replaces, target);
        self.state.plugin_runs.insert_mut(application.clone(), Arc::new(record));
        Ok(())
    }
}
