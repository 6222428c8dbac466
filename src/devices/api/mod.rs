//! The routes and the status of devices.
