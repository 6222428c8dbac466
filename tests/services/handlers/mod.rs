//! The routes of services, served by a member in this process.

mod instances;
mod rest;
