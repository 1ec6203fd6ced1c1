//! The stored forms of a [`Freeze`]. Windlass 0.4.0 stored it as JSON, in which an Application with the UID `*` stood for
//! [`binds_overrides`](super::FreezeReach::binds_overrides).

use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};
use windlass_ledger::Named;

use super::Freeze;

const BINDS_OVERRIDES: &str = "*";

pub(super) fn serialize<S: Serializer>(freeze: &Freeze, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        return freeze.serialize(serializer);
    }
    let mut released = Freeze { cluster_selector: String::new(), ..freeze.clone() };
    if std::mem::take(&mut released.reach.binds_overrides) {
        released.reach.applications.insert(BINDS_OVERRIDES.to_owned());
    }
    Named(released).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Freeze, D::Error> {
    if deserializer.is_human_readable() {
        return Freeze::deserialize(deserializer);
    }
    let Named(mut freeze) = Named::<Freeze>::deserialize(deserializer)?;
    freeze.reach.binds_overrides = freeze.reach.applications.remove(BINDS_OVERRIDES);
    Ok(freeze)
}
