//! Identifies a systemd service on this board by its unit token.

use rustix::process::geteuid;
use solder_base::types::AuthError;
use solder_http::Requester;

use super::caller::Principal;
use crate::Api;
use crate::codec::ApiError;

const ROOT_UID: u32 = 0;

impl Api {
    /// `token` is what follows the scheme in the header.
    pub(super) async fn unit_login(&self, token: &[u8], requester: &Requester<'_>) -> Principal {
        // While the server is stopped, any local user can listen on its port and receive a token.
        // So the token is valid only from the users who could have issued it.
        let may_issue = |uid| uid == ROOT_UID || uid == geteuid().as_raw();
        if !requester.is_forwarded()
            && let Some(credential) = self.member.auth().verify_unit_token(token).await
            && requester.peer_uid().await.is_some_and(may_issue)
            && let Some(principal) = self.token_principal(credential)
        {
            return principal;
        }

        let reason = "authentication is enabled, and the server does not know this service. \
                      Restart the service, or give it an access token with --user";
        Principal::Unauthenticated(ApiError::from(AuthError::InvalidToken).because(reason))
    }
}
