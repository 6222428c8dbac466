//! The log in real files, and the commands that read them.

mod files;
