//! Decides whether an access token permits a request. A token is *limited* unless it may write all
//! keys.

use solder_auth::{Need, Rights, TokenGrant};
use solder_base::types::{AuthError, Error};
use solder_event_loop::Authority;

use super::requirements::Needs;
use crate::Api;
use crate::codec::{ApiError, ApiResult, Code};

impl Api {
    /// Authorizes a request that carries an access token. A token without limits may do everything.
    /// A limited token must pass these checks, in order:
    ///
    /// 1. The request respects the limits on value sizes and on the quota (`check_token_limits`).
    /// 2. The token's rights allow every need, including those for the keys of the request's
    ///    leases. A request that declares no need at all is denied.
    /// 3. The request writes no key that an extension reserves, such as an output's limit.
    /// 4. A token for single devices changes only its own rules.
    /// 5. A token for switching devices commands only the devices that are meant for it.
    pub(super) async fn authorize_token(&self, grant: &TokenGrant, needs: Needs) -> ApiResult {
        self.member.set_authority(Authority::AccessToken);
        if grant.rights.is_unrestricted() {
            return Ok(());
        }
        self.check_token_limits(grant, &needs)?;

        let Needs { mut needs, leases, .. } = needs;
        needs.extend(self.unmet_lease_need(&leases, &|need| grant.rights.allows(need)).await?);

        let name = grant.credential.token_name();
        let unmet_need = needs.iter().find(|need| !grant.rights.allows(need));
        if unmet_need.is_some() || needs.is_empty() {
            return Err(ApiError::denied(name, &grant.rights, unmet_need));
        }

        self.check_reserved(&format!("access token {name}"), &needs).await?;

        let Some(rules) = self.guarded_keys.rules() else { return Ok(()) };
        rules.check_token(self, grant, &needs).await?;
        if grant.rights.switches_devices() {
            rules.check_switching(self, name, &grant.rights, &needs).await?;
        }
        Ok(())
    }

    /// Keeps one limited access token from disrupting the cluster. The last tenth of the quota is
    /// reserved for other clients, and some keys limit the size of their values.
    fn check_token_limits(&self, grant: &TokenGrant, needs: &Needs) -> ApiResult {
        let name = grant.credential.token_name();
        if let Some(limit) = &needs.exceeded_limit {
            let reason = format!("access token {name} may write {limit}");
            return Err(ApiError::from(AuthError::Denied).because(reason));
        }

        if needs.uses_quota && !self.member.health().allows_restricted_writes() {
            let reason = format!(
                "the store has used 90% of its quota, and limited access tokens such as {name} \
                 cannot use the rest. Delete keys, or raise --quota-backend-bytes"
            );
            return Err(ApiError::from(Error::NoSpace).because(reason));
        }
        Ok(())
    }
}

impl ApiError {
    /// The error for the limited access token `name`. It describes the token's rights.
    fn denied(name: &str, rights: &Rights, unmet_need: Option<&Need>) -> ApiError {
        let advice = match unmet_need {
            Some(Need::Admin) => {
                ". Run this command on a board, or use an access token without limits"
            }
            Some(Need::ReadAll) => {
                ". A snapshot contains all data, including secrets, so it needs an access token \
                 without limits. To create a token just for backups, run `solder access new \
                 backup` on a board"
            }
            _ => "",
        };

        ApiError::new(Code::PermissionDenied, "etcdserver: permission denied")
            .because(format!("access token {name} {rights}{advice}"))
    }
}
