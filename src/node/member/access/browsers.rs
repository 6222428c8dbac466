//! Browser login: a phone scans a one-time code and exchanges it for its own secret, which is tied to an access token.
//!
//! ```text
//!   https://10.0.0.5:2379/#phone.CODE   shown by `solder access new phone`; single use, valid for ten minutes
//!        code  -->  secret              the browser stores it in a cookie that scripts cannot read
//!
//!   /_solder/access/~code.phone         the hash of the code
//!   /_solder/access/~browser.phone      the hash of the secret; it has the rights and lifetime of the token `phone`
//! ```
//!
//! Both are stored like access tokens. Early builds of 0.1.0 grant no rights to a name that starts with `~`, unless a
//! member ID follows.

use std::time::Duration;

use solder_base::types::{CompareValue, KeyRange, LeaseId, TxnOp};

use crate::{
    auth::{Access, BROWSER, Credential, Rights, Secret},
    member::{
        board::secret::draw,
        engine::{accesses::Value, handle::AuthHandle},
        joining::invitations::InviteError,
        requests::own_keys::{compare, delete, put},
        threads::access_feed::ACCESSES,
    },
};

/// Long enough to find the phone and to pass the browser's warning.
pub(super) const CODE_TTL_S: i64 = 600;

/// The name prefix under which the hash of an access token's one-time code is stored.
const CODE: &str = "~code.";

/// The longest wait for this board's cache of access tokens to reflect its own write.
const NOTICED_WITHIN: Duration = Duration::from_secs(2);

fn key_of(kind: &str, access: &str) -> String {
    format!("{ACCESSES}{kind}{access}")
}

/// Returns operations that delete an access token's browser secret and unused code.
pub(super) fn without_browser(access: &str) -> [TxnOp; 2] {
    [BROWSER, CODE].map(|kind| delete(KeyRange::single(key_of(kind, access).as_bytes())))
}

impl AuthHandle<'_> {
    /// Returns the lease of an unused code. Revoke it when deleting the code, because clients would see a lease without
    /// keys.
    pub(super) fn code_lease(self, access: &str) -> LeaseId {
        let code = format!("{CODE}{access}");
        self.engine.look(|core| core.accesses.known().get(&code).map_or(LeaseId::NONE, |known| known.lease))
    }

    /// Creates a one-time code for an access token, and the operation that stores it.
    pub(super) fn new_code(self, access: &str, lease: LeaseId) -> (Credential, TxnOp) {
        let secret = Secret(draw());
        let value = self.value_of(&secret);
        let code = Credential { name: access.to_owned(), secret };
        (code, put(key_of(CODE, access), value.encode(), lease))
    }

    /// Builds the stored value for a code or browser secret. Its rights are a placeholder that is never used.
    fn value_of(self, secret: &Secret) -> Value {
        let access = Access { hash: secret.hash(), rights: Rights { read_only: true, ..Rights::default() } };
        Value::new(&access, self.engine.identity.cluster)
    }

    /// Waits until this board would accept a code that it has just stored.
    pub(super) async fn code_noticed(self, access: &str) {
        let code = format!("{CODE}{access}");
        self.engine.until_within(NOTICED_WITHIN, |core| core.accesses.known().contains_key(&code)).await;
    }

    /// Exchanges a one-time code for a browser secret. Fails if the code is wrong, used or expired.
    pub async fn open_browser(self, code: &Credential) -> Result<Credential, InviteError> {
        let access = &code.name;
        // Check locally first, so that a wrong code causes no write. The board that created a code knows it
        // immediately.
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
        if !self.member.change(vec![is_unused], vec![without_code, browser]).await? {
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
