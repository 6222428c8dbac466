//! How a server builds its conditions.

use solder_client_base::types::NodeId;

use crate::rpc::conditions::{self, Code, Condition};

/// The name and the usual fix of every code.
pub const FIXES: &[(&str, &str)] = conditions::FIXES;

#[doc(hidden)]
impl Code {
    /// What to do in the usual case.
    pub fn fix(self) -> &'static str {
        self.fix
    }

    /// Like [`Code::with`], with the usual fix.
    pub fn report(self, details: impl Into<String>) -> Condition {
        self.with(details, self.fix)
    }
}

#[doc(hidden)]
impl Condition {
    /// Lowers the severity of an error that has no effect yet.
    pub fn into_warning(self) -> Condition {
        Condition { severity: "warning".to_owned(), ..self }
    }

    /// Makes a board the subject of the condition.
    pub fn about_board(self, id: NodeId, name: String) -> Condition {
        Condition { subject: name, member: id.to_string(), ..self }
    }

    /// Sets the subject to a device, service or task.
    pub fn about(self, subject: String) -> Condition {
        Condition { subject, ..self }
    }
}
