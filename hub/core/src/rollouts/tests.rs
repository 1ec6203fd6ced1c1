//! Tests of gated rollouts through the controller and `State::apply`.
