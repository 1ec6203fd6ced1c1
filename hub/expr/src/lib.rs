//! An evaluator for expr-lang expressions, with limits on steps, depth and memory.
