//! Tests of the queue and of the evaluation.

mod evaluation;
mod queue;
