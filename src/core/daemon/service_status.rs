//! Keeps the line that `systemctl status` shows: where the server listens, followed by the
//! conditions about its configuration, its power supply and failed storage.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;

use solder_base::system::local_server::NOT_SERVING_PREFIX;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::Code;
use solder_member::Member;

use super::notify;

pub(super) struct ServiceStatus {
    pub(super) member: Member,
    /// The start of the line. Until it is set, the line describes the startup.
    serving: OnceCell<String>,
    conditions: RefCell<Vec<Condition>>,
}

impl ServiceStatus {
    pub(super) fn new(member: Member) -> ServiceStatus {
        ServiceStatus { member, serving: OnceCell::new(), conditions: RefCell::default() }
    }

    /// Tells the service manager that the startup has finished.
    pub(super) fn set_ready(&self, serving: String) {
        let serving = self.serving.get_or_init(|| serving);
        notify::ready(&self.line(serving));
    }

    /// Logs a condition, and shows it in both `solder status` and `systemctl status`.
    pub(super) fn report(&self, condition: Condition) {
        self.member.health().warn(condition.clone());

        self.conditions.borrow_mut().retain(|other| other.code != condition.code);
        self.conditions.borrow_mut().push(condition);
        self.publish();
    }

    /// Waits until the storage fails, and then shows that. The member reports and logs it itself.
    pub(super) async fn show_storage_failure(self: Rc<Self>) {
        self.member.health().wait_for_storage_failure().await;
        self.publish();
    }

    pub(super) fn clear(&self, code: Code) {
        self.member.health().clear(code);

        self.conditions.borrow_mut().retain(|condition| !condition.is(code));
        self.publish();
    }

    fn publish(&self) {
        if let Some(serving) = self.serving.get() {
            notify::status(&self.line(serving));
        }
    }

    fn line(&self, serving: &str) -> String {
        // The prefix stops a rolling upgrade, and makes `solder join` and `solder restore` fail.
        let health = self.member.health();
        let mut line = match health.damage_condition().filter(|_| health.has_storage_failed()) {
            Some(failure) => format!("{NOT_SERVING_PREFIX}{failure}"),
            None => serving.to_owned(),
        };
        for condition in self.conditions.borrow().iter() {
            line.push_str("; ");
            line.push_str(&condition.details);
        }

        // A line break would start another message to the service manager.
        line.replace(char::is_control, " ")
    }
}
