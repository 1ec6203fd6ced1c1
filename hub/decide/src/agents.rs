//! What the hub sends to agents and accepts from them: desired state, rules, status reports and enrolments.

pub mod agent_upgrade;
pub mod desired;
pub mod replacements;
pub mod report_batches;
pub mod report_facts;
pub mod rules;
pub mod site_description;
pub mod version_table;
