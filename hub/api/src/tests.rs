//! Tests of the API from a client's point of view. Requests go through the router to a real single-node Raft cluster.
//!
//! The tests never sleep: they read a watch until the expected event arrives.

mod access;
mod anonymous;
mod argo;
mod argo_input;
mod argo_parity;
mod deletes;
mod fixture;
mod forecasts;
mod grpc;
mod hub_problems;
mod key_groups;
mod links;
mod live;
mod objects;
mod reading;
mod repositories;
mod reviewed;
mod rollouts;
mod serving;
mod settings;
mod sign_in;
mod slots;
mod sub_path;
mod tenants;
mod validation;
mod watches;
mod web;
