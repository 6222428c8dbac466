//! Messages for authentication: users, roles and logins.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs.

use solder_client_base::types::Bytes;

use super::{PermissionType, ResponseHeader};

calls! {
    "/v3/auth/status" = Read AUTH.AuthStatus:
        AuthStatusRequest => AuthStatusResponse;
    "/v3/auth/enable" = Write AUTH.AuthEnable:
        AuthEnableRequest => AuthChangeResponse;
    "/v3/auth/disable" = Write AUTH.AuthDisable:
        AuthDisableRequest => AuthChangeResponse;
    "/v3/auth/authenticate" = Read AUTH.Authenticate:
        AuthenticateRequest => AuthenticateResponse;
    "/v3/auth/user/add" = Write AUTH.UserAdd:
        AuthUserAddRequest => AuthChangeResponse;
    "/v3/auth/user/get" = Read AUTH.UserGet:
        AuthUserGetRequest => AuthUserGetResponse;
    "/v3/auth/user/list" = Read AUTH.UserList:
        AuthUserListRequest => AuthUserListResponse;
    "/v3/auth/user/delete" = Write AUTH.UserDelete:
        AuthUserDeleteRequest => AuthChangeResponse;
    "/v3/auth/user/changepw" = Write AUTH.UserChangePassword:
        AuthUserChangePasswordRequest => AuthChangeResponse;
    "/v3/auth/user/grant" = Write AUTH.UserGrantRole:
        AuthUserGrantRoleRequest => AuthChangeResponse;
    "/v3/auth/user/revoke" = Write AUTH.UserRevokeRole:
        AuthUserRevokeRoleRequest => AuthChangeResponse;
    "/v3/auth/role/add" = Write AUTH.RoleAdd:
        AuthRoleAddRequest => AuthChangeResponse;
    "/v3/auth/role/get" = Read AUTH.RoleGet:
        AuthRoleGetRequest => AuthRoleGetResponse;
    "/v3/auth/role/list" = Read AUTH.RoleList:
        AuthRoleListRequest => AuthRoleListResponse;
    "/v3/auth/role/delete" = Write AUTH.RoleDelete:
        AuthRoleDeleteRequest => AuthChangeResponse;
    "/v3/auth/role/grant" = Write AUTH.RoleGrantPermission:
        AuthRoleGrantPermissionRequest => AuthChangeResponse;
    "/v3/auth/role/revoke" = Write AUTH.RoleRevokePermission:
        AuthRoleRevokePermissionRequest => AuthChangeResponse;
}

message! { exhaustive:
    /// Enables authentication with users and roles.
    pub struct AuthEnableRequest {}

    /// Disables authentication with users and roles.
    pub struct AuthDisableRequest {}

    /// Returns whether authentication is enabled.
    pub struct AuthStatusRequest {}

    pub struct AuthStatusResponse {
        header: Option<ResponseHeader> = 1,
        enabled: bool = 2,
        auth_revision: u64 = 3 "authRevision",
    }

    /// Exchanges a name and password for a login token.
    pub struct AuthenticateRequest {
        name: String = 1,
        password: String = 2,
    }

    pub struct AuthenticateResponse {
        header: Option<ResponseHeader> = 1,
        token: String = 2,
    }

    /// The response to every change of users and roles.
    pub struct AuthChangeResponse {
        header: Option<ResponseHeader> = 1,
    }

    pub struct UserAddOptions {
        no_password: bool = 1,
    }

    /// Adds a user.
    pub struct AuthUserAddRequest {
        name: String = 1,
        password: String = 2,
        options: Option<UserAddOptions> = 3,
        /// A bcrypt hash in base64, which is used if `password` is empty.
        hashed_password: String = 4 "hashedPassword",
    }

    /// Returns the roles of a user.
    pub struct AuthUserGetRequest {
        name: String = 1,
    }

    pub struct AuthUserGetResponse {
        header: Option<ResponseHeader> = 1,
        roles: Vec<String> = 2,
    }

    /// Lists the users.
    pub struct AuthUserListRequest {}

    pub struct AuthUserListResponse {
        header: Option<ResponseHeader> = 1,
        users: Vec<String> = 2,
    }

    /// Deletes a user.
    pub struct AuthUserDeleteRequest {
        name: String = 1,
    }

    /// Changes the password of a user. Without a password or a hash, ends the user's password
    /// logins.
    pub struct AuthUserChangePasswordRequest {
        name: String = 1,
        password: String = 2,
        /// A bcrypt hash in base64, which is used if `password` is empty.
        hashed_password: String = 3 "hashedPassword",
        /// Return an error if the user was added with `no_password`. By default, the request
        /// succeeds and changes nothing. Solder extension.
        fail_if_ignored: bool = 1001,
    }

    /// Grants a role to a user.
    pub struct AuthUserGrantRoleRequest {
        user: String = 1,
        role: String = 2,
    }

    /// Revokes a role from a user.
    pub struct AuthUserRevokeRoleRequest {
        name: String = 1,
        role: String = 2,
    }

    /// Adds a role.
    pub struct AuthRoleAddRequest {
        name: String = 1,
    }

    /// Returns the permissions of a role.
    pub struct AuthRoleGetRequest {
        role: String = 1,
    }

    pub struct Permission {
        perm_type: PermissionType = 1 "permType",
        key: Bytes = 2,
        range_end: Bytes = 3,
    }

    pub struct AuthRoleGetResponse {
        header: Option<ResponseHeader> = 1,
        perm: Vec<Permission> = 2,
    }

    /// Lists the roles.
    pub struct AuthRoleListRequest {}

    pub struct AuthRoleListResponse {
        header: Option<ResponseHeader> = 1,
        roles: Vec<String> = 2,
    }

    /// Deletes a role.
    pub struct AuthRoleDeleteRequest {
        role: String = 1,
    }

    /// Permits a role to read or write a key or range.
    pub struct AuthRoleGrantPermissionRequest {
        name: String = 1,
        perm: Option<Permission> = 2,
    }

    /// Revokes the permission of a role for a key or range.
    pub struct AuthRoleRevokePermissionRequest {
        role: String = 1,
        key: Bytes = 2,
        range_end: Bytes = 3,
    }
}
