//! Notices that a new SD card has another hostname than the backup's board had.
//!
//! The hostname determines the board's `.local` name. Other programs depend on it too, so Solder
//! leaves the change to the operator. The HTTPS certificate follows without a restart.

use serde::Serialize;

#[derive(Serialize)]
pub struct HostnameMismatch {
    pub current: String,
    pub saved: String,
    /// The shell command that restores the saved hostname.
    pub fix: String,
}

impl HostnameMismatch {
    pub fn saved_label(&self) -> &str {
        first_label(&self.saved)
    }

    pub(super) fn find(current: &str, saved: &str) -> Option<HostnameMismatch> {
        // The name becomes part of a command that root runs.
        let is_usable = saved.starts_with(|first: char| first.is_ascii_alphanumeric())
            && saved.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
            && first_label(saved) != "localhost";
        if !is_usable || first_label(current).eq_ignore_ascii_case(first_label(saved)) {
            return None;
        }

        // sudo warns about a hostname that is not in /etc/hosts. Avahi reads the hostname only at
        // its start. With a pattern, systemctl also succeeds if Avahi is not installed.
        let fix = format!(
            "echo '127.0.1.1 {saved}' | sudo tee -a /etc/hosts && \
             sudo hostnamectl set-hostname {saved} && \
             sudo systemctl try-restart 'avahi-daemon*.service'"
        );
        Some(HostnameMismatch { current: current.to_owned(), saved: saved.to_owned(), fix })
    }
}

fn first_label(hostname: &str) -> &str {
    hostname.split('.').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_a_usable_hostname_with_another_local_name() {
        let mismatch = HostnameMismatch::find("pi2", "hall").unwrap();
        assert!(mismatch.fix.contains("sudo hostnamectl set-hostname hall "));

        for saved in ["pi2", "Pi2.lan", "", "localhost", "(none)", "-x", "a b"] {
            assert!(HostnameMismatch::find("pi2", saved).is_none(), "{saved}");
        }
    }
}
