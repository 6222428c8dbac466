//! The routes and the status of services.
