//! RPC handlers for users, roles and logins, under `/v3/auth/`.
//!
//! A client can authenticate either with a Solder access token or as an etcd user. In `needs`,
//! `Needs::of` gives the rule for tokens, and `for_users` the rule for users. A handler without
//! `needs` accepts only unrestricted tokens, users with the root role, and clients that need no
//! credential.
//!
//! Enabling authentication revokes all existing invitations. Otherwise their URLs could still be
//! used to add a board, and every board holds all data.

use solder_auth::{Credential, Login, password};
use solder_base::types::{AuthChange, AuthError, AuthState, KeyRange, Permission, ROOT};
use solder_client::rpc::{self, AuthChangeResponse, Call, PermissionType};

use super::{Api, ApiError, Caller, HandlerResult, Need, Needs, UnaryHandler, UserRule, invite};
use crate::codec::Code;

/// The reason that is logged when enabling authentication revokes all invitations.
const ENABLED_REASON: &str = "authentication is enabled";

/// Applies a change to users or roles, and logs the caller and the name of the call `C`.
async fn apply_change<C: Call>(
    api: &Api,
    caller: &Caller,
    change: AuthChange,
) -> HandlerResult<AuthChangeResponse> {
    api.member.change_users(change).await.map_err(ApiError::from_write)?;
    log::info!("users and roles: {} by {caller} at {}", C::TARGET.method, api.client_ip);
    Ok(AuthChangeResponse { header: Some(api.header()) })
}

impl UnaryHandler for rpc::AuthEnableRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<AuthChangeResponse> {
        let users = api.member.auth().users_linearizable().await?;

        // Try the change on a copy first, so that a rejected request does not revoke the
        // invitations.
        let is_changed = AuthState::clone(&users).apply(&AuthChange::Enable)?;
        if is_changed {
            invite::revoke_all(api, ENABLED_REASON).await?;
        }

        api.member.change_users(AuthChange::Enable).await.map_err(ApiError::from_write)?;
        if is_changed {
            log::warn!(
                "authentication is enabled. Every client now needs a credential, including \
                 commands and scripts on this board. Use `--user NAME:PASSWORD`, SOLDER_USER, or \
                 an access token from `solder access new NAME`"
            );
            // Also revoke invitations that were created concurrently.
            invite::revoke_all(api, ENABLED_REASON).await?;
        }

        Ok(AuthChangeResponse { header: Some(api.header()) })
    }
}

impl UnaryHandler for rpc::AuthDisableRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        apply_change::<Self>(api, caller, AuthChange::Disable).await
    }
}

impl UnaryHandler for rpc::AuthStatusRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated).for_users(UserRule::RootRole)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AuthStatusResponse> {
        let users = api.member.auth().users_linearizable().await?;
        Ok(rpc::AuthStatusResponse {
            header: Some(api.header()),
            enabled: users.is_enabled,
            auth_revision: users.revision,
        })
    }
}

impl UnaryHandler for rpc::AuthenticateRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated).for_users(UserRule::NoLogin)
    }

    /// Also accepts the name and secret of an access token, and returns them joined as the token.
    /// An access token needs no login, but etcd clients have no other way to pass a credential.
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<rpc::AuthenticateResponse> {
        let credential = Credential::from_parts(self.name.clone(), &self.password);
        if let Some(credential) = &credential
            && api.member.auth().grant(credential.clone()).is_some()
        {
            let token = credential.to_token();
            return Ok(rpc::AuthenticateResponse { header: Some(api.header()), token });
        }

        // After the error "authentication is not enabled", etcd's clients would continue without a
        // credential.
        let has_wrong_token = caller.is_unauthenticated()
            || api.is_meant_as_access_token(&self.name, credential.is_some());
        if has_wrong_token && !api.member.auth().users().is_enabled {
            return Err(AuthError::WrongPassword.into());
        }

        let auth_revision = api.check_password(&self.name, self.password).await?;
        let token = api.issue_token(Login { user: self.name, auth_revision }).await?;
        Ok(rpc::AuthenticateResponse { header: Some(api.header()), token })
    }
}

impl UnaryHandler for rpc::AuthUserAddRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        // Check the name first, because hashing the password is slow.
        if self.name.is_empty() {
            return Err(AuthError::UserNameEmpty.into());
        }
        if api.member.auth().users().users.contains_key(&self.name) {
            return Err(AuthError::UserExists.into());
        }

        let is_passwordless = self.options.is_some_and(|options| options.no_password);
        let password = if is_passwordless {
            None
        } else if self.password.is_empty() && self.hashed_password.is_empty() {
            log::warn!(
                "user {:?} is added with the empty password, so anyone can log in by that name. \
                 Set a password with `solder user passwd`",
                self.name
            );
            Some(password::empty_password_marker())
        } else {
            Some(api.passwords.hash(self.password, &self.hashed_password).await?)
        };

        let change = AuthChange::AddUser { name: self.name, password };
        apply_change::<Self>(api, caller, change).await
    }
}

impl UnaryHandler for rpc::AuthUserGetRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Admin).for_users(UserRule::User(self.name.clone()))
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AuthUserGetResponse> {
        let users = api.member.auth().users_linearizable().await?;
        let user = users.users.get(&self.name).ok_or(AuthError::UserNotFound)?;

        let roles = user.roles.iter().cloned().collect();
        Ok(rpc::AuthUserGetResponse { header: Some(api.header()), roles })
    }
}

impl UnaryHandler for rpc::AuthUserListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AuthUserListResponse> {
        let state = api.member.auth().users_linearizable().await?;
        let users = state.users.keys().cloned().collect();
        Ok(rpc::AuthUserListResponse { header: Some(api.header()), users })
    }
}

impl UnaryHandler for rpc::AuthUserDeleteRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        apply_change::<Self>(api, caller, AuthChange::DeleteUser { name: self.name }).await
    }
}

impl UnaryHandler for rpc::AuthUserChangePasswordRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        // Hashing is slow, so look up the user afterwards. The user may be replaced meanwhile.
        let password = api.passwords.hash(self.password, &self.hashed_password).await?;
        let users = api.member.auth().users_linearizable().await?;
        let user = users.users.get(&self.name).ok_or(AuthError::UserNotFound)?;

        // `SetPassword` would give any user a password. etcd ignores the new one without an error.
        if user.password.is_none() {
            if self.fail_if_ignored {
                let message = "the user was added with --no-password, and cannot get a password. \
                               Delete the user, and add it again with a password";
                return Err(ApiError::new(Code::FailedPrecondition, message).into());
            }
            return Ok(AuthChangeResponse { header: Some(api.header()) });
        }

        let change = AuthChange::SetPassword { name: self.name, password };
        apply_change::<Self>(api, caller, change).await
    }
}

impl UnaryHandler for rpc::AuthUserGrantRoleRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        let change = AuthChange::GrantRole { user: self.user, role: self.role };
        apply_change::<Self>(api, caller, change).await
    }
}

impl UnaryHandler for rpc::AuthUserRevokeRoleRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        let change = AuthChange::RevokeRole { user: self.name, role: self.role };
        apply_change::<Self>(api, caller, change).await
    }
}

impl UnaryHandler for rpc::AuthRoleAddRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        apply_change::<Self>(api, caller, AuthChange::AddRole { name: self.name }).await
    }
}

impl UnaryHandler for rpc::AuthRoleGetRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Admin).for_users(UserRule::Role(self.role.clone()))
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AuthRoleGetResponse> {
        let users = api.member.auth().users_linearizable().await?;
        let permissions = users.roles.get(&self.role).ok_or(AuthError::RoleNotFound)?;

        // The root role permits everything, whatever was granted to it.
        let perm = if self.role == ROOT {
            let perm_type = PermissionType::ReadWrite;
            vec![rpc::Permission { perm_type, key: "".into(), range_end: "\0".into() }]
        } else {
            permissions.iter().map(to_rpc_permission).collect()
        };
        Ok(rpc::AuthRoleGetResponse { header: Some(api.header()), perm })
    }
}

impl UnaryHandler for rpc::AuthRoleListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AuthRoleListResponse> {
        let state = api.member.auth().users_linearizable().await?;
        let roles = state.roles.keys().cloned().collect();
        Ok(rpc::AuthRoleListResponse { header: Some(api.header()), roles })
    }
}

impl UnaryHandler for rpc::AuthRoleDeleteRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        apply_change::<Self>(api, caller, AuthChange::DeleteRole { name: self.role }).await
    }
}

impl UnaryHandler for rpc::AuthRoleGrantPermissionRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        let requested = self.perm.ok_or(AuthError::PermissionNotGiven)?;
        let permission = from_rpc_permission(requested);

        let change = AuthChange::GrantPermission { role: self.name, permission };
        apply_change::<Self>(api, caller, change).await
    }
}

impl UnaryHandler for rpc::AuthRoleRevokePermissionRequest {
    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<AuthChangeResponse> {
        let range = KeyRange { key: self.key, range_end: self.range_end };
        let change = AuthChange::RevokePermission { role: self.role, range };
        apply_change::<Self>(api, caller, change).await
    }
}

/// As in etcd, an unknown type permits nothing.
fn from_rpc_permission(requested: rpc::Permission) -> Permission {
    Permission {
        range: KeyRange { key: requested.key, range_end: requested.range_end },
        reads: matches!(requested.perm_type, PermissionType::Read | PermissionType::ReadWrite),
        writes: matches!(requested.perm_type, PermissionType::Write | PermissionType::ReadWrite),
    }
}

fn to_rpc_permission(permission: &Permission) -> rpc::Permission {
    let perm_type = match (permission.reads, permission.writes) {
        (true, true) => PermissionType::ReadWrite,
        (false, true) => PermissionType::Write,
        (true, false) => PermissionType::Read,
        // The unknown type that was granted is not stored. 3 is the first number without a meaning.
        (false, false) => PermissionType::Unknown(3),
    };

    let KeyRange { key, range_end } = permission.range.clone();
    rpc::Permission { perm_type, key, range_end }
}
