//! The notification rules: settings, subscriptions, triggers, templates and service requests.
