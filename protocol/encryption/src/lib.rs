//! Encryption to the age key of an agent.
