//! Browsers: a phone scans a code, and gets a secret of its own for the access.
//!
//! ```text
//!   https://10.0.0.5:2379/#phone.CODE     `solder access new phone` shows it; the code can be used once, for ten minutes
//!        code  -->  secret                the browser keeps it as a cookie that no script can read
//!
//!   /_solder/access/~code.phone           the hash of the code
//!   /_solder/access/~browser.phone        the hash of the secret, which has the rights of the access `phone`, and ends with it
//! ```
//!
//! Both are stored like accesses. Members of older builds give names that begin with `~` no rights, unless a member's id follows.

use std::time::Duration;

use crate::{
    auth::{Access, BROWSER, Credential, Rights, Secret},
    types::{CompareValue, KeyRange, LeaseId, TxnOp},
};

use crate::member::{
    board::secret::draw,
    engine::{accesses::Value, handle::Member},
    joining::invitations::InviteError,
    requests::own_keys::{compare, delete, put},
    threads::access_feed::ACCESSES,
};

/// Long enough to find the phone and to pass the browser's warning.
pub(super) const CODE_TTL_S: i64 = 600;

/// Before the name of an access: the hash of its one-time code.
const CODE: &str = "~code.";

/// How long this board takes at most to notice what it has just written.
const NOTICED_WITHIN: Duration = Duration::from_secs(2);

fn key_of(kind: &str, access: &str) -> String {
    format!("{ACCESSES}{kind}{access}")
}

/// Deletes the secret of the browser that uses this access, and a code that was not used.
pub(super) fn without_browser(access: &str) -> [TxnOp; 2] {
    [BROWSER, CODE].map(|kind| delete(KeyRange::single(key_of(kind, access).as_bytes())))
}

impl Member {
    /// The lease of a code that was not used. Without its key, clients would see it.
    pub(super) fn code_lease(&self, access: &str) -> LeaseId {
        let code = format!("{CODE}{access}");
        self.engine.look(|core| core.accesses.known().get(&code).map_or(LeaseId::NONE, |known| known.lease))
    }

    /// A one-time code for this access, and what stores it.
    pub(super) fn new_code(&self, access: &str, lease: LeaseId) -> (Credential, TxnOp) {
        let secret = Secret(draw());
        let value = self.value_of(&secret);
        let code = Credential { name: access.to_owned(), secret };
        (code, put(key_of(CODE, access), value.encode(), lease))
    }

    /// Its own rights are never used.
    fn value_of(&self, secret: &Secret) -> Value {
        let access = Access { hash: secret.hash(), rights: Rights { read_only: true, ..Rights::default() } };
        Value::new(&access, self.engine.identity.cluster)
    }

    /// Waits until this board would accept a code that it has just stored.
    pub(super) async fn code_noticed(&self, access: &str) {
        let code = format!("{CODE}{access}");
        self.engine.until_within(NOTICED_WITHIN, |core| core.accesses.known().contains_key(&code)).await;
    }

    /// Exchanges a one-time code for the secret of a browser. Errors: also a code that is wrong, was used, or has expired.
    pub async fn open_browser(&self, code: &Credential) -> Result<Credential, InviteError> {
        let access = &code.name;
        // The board that has made a code has it at once. A wrong one is refused here, so that it writes nothing.
        let used = self.engine.look(|core| {
            let known = core.accesses.known();
            let stored = known.get(&format!("{CODE}{access}"))?;
            (stored.access.hash == code.secret.hash()).then(|| known.get(access).map(|used| used.lease))?
        });
        let Some(lease) = used else { return Err(spent(access)) };
        let (secret, code_lease) = (Secret(draw()), self.code_lease(access));
        let is_unused =
            compare(&key_of(CODE, access), CompareValue::Value(self.value_of(&code.secret).encode()));
        let [_, without_code] = without_browser(access);
        let browser = put(key_of(BROWSER, access), self.value_of(&secret).encode(), lease);
        if !self.change(vec![is_unused], vec![without_code, browser]).await? {
            return Err(spent(access));
        }
        self.end_lease(code_lease).await;
        log::info!("a browser uses the access {access} now");
        let opened = Credential { name: format!("{BROWSER}{access}"), secret };
        self.engine.until_within(NOTICED_WITHIN, |core| core.rights(&opened).is_some()).await;
        Ok(opened)
    }
}

fn spent(access: &str) -> InviteError {
    InviteError::Refused(format!(
        "this code was used already, or is older than {} minutes: run `solder access revoke {access}` and `solder access new \
         {access}` on a board, and scan the new one",
        CODE_TTL_S / 60
    ))
}
