//! Tests of the basic types in `solder_base::types`.

mod arbitrary_command;
mod command_encoding;
mod key_range;
