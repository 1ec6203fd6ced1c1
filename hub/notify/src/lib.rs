//! The notification rules: settings, subscriptions, triggers, templates and service requests.

pub mod services;
