//! The client commands: their output compared with recorded answers of etcd, how they change endpoints, and how they work with a
//! running server.

mod access;
mod board;
mod card;
mod commands;
mod demo;
mod disks;
mod hanging;
mod held;
mod help;
mod join;
mod lamp;
mod leases;
mod lists;
mod locks;
mod long_running;
mod mirror;
mod moves;
mod progress;
mod pty;
mod queue;
mod recorded;
mod recover;
mod render;
mod restore;
mod running;
mod scripted;
mod services;
mod settings;
mod systemd;
mod terminal;
mod typed;
mod users;
mod verbs;
mod wear;
