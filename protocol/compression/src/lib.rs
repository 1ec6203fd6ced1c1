//! zstd compression and deltas.
