//! The settings of services.

impl solder_config::Section for crate::Services {}
