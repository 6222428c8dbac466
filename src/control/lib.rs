//! The device model and the logic that controls outputs. This crate has no I/O, clock or
//! randomness, so a simulator can drive it. It is internal, and its API may change at any time.

pub mod device;
