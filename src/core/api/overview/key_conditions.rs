//! Names the keys under an extension's prefix that this board cannot use.

use solder_auth::Need;
use solder_base::key_limits::{KeyFault, KeyProblem};
use solder_base::types::KeyRange;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{KEY_IGNORED, KEY_INVALID};

use crate::Api;
use crate::auth::Caller;
use crate::codec::text::shell_word;

/// Returns a condition for each of these keys that the client may read.
pub async fn collect(api: &Api, caller: &Caller, problems: &[KeyProblem]) -> Vec<Condition> {
    let mut found = Vec::new();
    for problem in problems {
        let need = Need::Read(KeyRange::single(problem.key.clone()));
        if api.require(caller, need).await.is_ok() {
            found.push(condition(problem));
        }
    }
    found
}

fn condition(KeyProblem { key, fault, owner }: &KeyProblem) -> Condition {
    let key = quote(key);
    let details = format!("the key {key} {fault}");
    let fix = match fault {
        KeyFault::TooMany => "delete the keys that you do not need with `solder del`".to_owned(),
        // Deleting a limit would let its output come on.
        _ if owner.is_some() => format!("write a valid value to {key}"),
        _ => format!("unless another program needs it, run `solder del {key}`"),
    };

    match owner {
        Some(owner) => KEY_INVALID.with(details, fix).about(owner.escape_debug().to_string()),
        None => KEY_IGNORED.with(details, fix),
    }
}

/// Quotes a key for a shell. Clients choose the keys, so control characters are escaped.
fn quote(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => shell_word(text),
        _ => format!("$'{}'", key.escape_ascii()),
    }
}
