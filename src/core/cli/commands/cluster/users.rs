//! `auth`, `user` and `role`: manages etcd-style users and roles, with etcdctl's commands and
//! messages. If the binary was invoked as `etcdctl` (`as_etcdctl`), these commands leave out
//! Solder's extra warnings and checks.

use clap::{Args, Subcommand};
use serde::{Serialize, Serializer, ser};
use serde_json::Value;
use solder_base::types::{AuthError, KeyRange};
use solder_client::client::ClientError;
use solder_client::internal::ErrorKind;
use solder_client::rpc::{
    AuthChangeResponse, AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest,
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, AuthenticateRequest, Permission,
    PermissionType, ResponseHeader, UserAddOptions,
};

use super::auth_check;
use crate::support::error::needs_login;
use crate::support::if_needed::IfNeeded;
use crate::support::{console, prompt};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Response, Session, values};

#[derive(Subcommand)]
pub(crate) enum AuthCommand {
    /// Enable authentication
    ///
    /// Every client then needs a user or an access token, including commands that run on the
    /// boards. Existing invitations are revoked. The user root must exist and have the role root.
    ///
    /// The packaged units, such as solder-render@, keep working. This command first names the
    /// running commands and the other machines that have no credential.
    Enable {
        /// Continue without asking if clients have no credential. Without a terminal, Solder never
        /// asks.
        #[arg(long, short)]
        yes: bool,
    },
    /// Disable authentication
    ///
    /// Clients no longer need a user. Solder keeps the users and roles.
    Disable,
    /// Show whether authentication is enabled.
    Status,
}

#[derive(Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user
    ///
    /// By default, Solder prompts for the password. With --if-needed, an existing user keeps the
    /// current password.
    Add {
        /// The user's name. NAME:PASSWORD also sets the password, but leaves it in your shell
        /// history.
        name: String,
        /// Use this password instead of prompting, for example in a script.
        #[arg(long, value_name = "PASSWORD")]
        new_user_password: Option<String>,
        /// Create the user without a password. The user logs in with a client certificate whose
        /// common name is the user's name, and cannot get a password later.
        #[arg(long, conflicts_with = "new_user_password")]
        no_password: bool,
        #[command(flatten)]
        input: PasswordArgs,
    },
    /// Delete a user and end the user's login sessions.
    Delete {
        /// The user's name.
        name: String,
    },
    /// Show a user's roles.
    Get {
        /// The user's name.
        name: String,
        /// Also show the permissions of each role.
        #[arg(long)]
        detail: bool,
    },
    /// List all users.
    List,
    /// Change a user's password
    ///
    /// By default, Solder prompts for the new password.
    ///
    /// If authentication is enabled, this needs the role root or an access token without limits,
    /// even for your own password. On a board, 'sudo solder user passwd root' needs no login. Every
    /// board logs a change of root's password.
    Passwd {
        /// The user's name.
        name: String,
        #[command(flatten)]
        input: PasswordArgs,
    },
    /// Grant a role to a user
    ///
    /// The role root permits everything. Other users may list members and alarms, and may use a
    /// lease unless it has a key that they may not write.
    GrantRole {
        /// The user's name.
        user: String,
        /// The role to grant.
        role: String,
    },
    /// Revoke a role from a user.
    RevokeRole {
        /// The user's name.
        user: String,
        /// The role to revoke.
        role: String,
    },
}

#[derive(Args)]
pub(crate) struct PasswordArgs {
    /// Prompt for the password. With 'false', read the password from standard input instead.
    #[arg(long, value_name = "BOOL", default_value = "true", hide_default_value = true)]
    #[arg(value_parser = values::boolean, action = clap::ArgAction::Set)]
    interactive: bool,
}

#[derive(Subcommand)]
pub(crate) enum RoleCommand {
    /// Add a role with no permissions.
    Add {
        /// The role's name.
        name: String,
    },
    /// Delete a role and revoke it from all users.
    Delete {
        /// The role's name.
        name: String,
    },
    /// Show a role's permissions.
    Get {
        /// The role's name.
        name: String,
    },
    /// List all roles.
    List,
    /// Allow a role to read or write a key or a range of keys
    ///
    /// Patterns such as 'hall/*' are not supported. A request for a range is allowed if the user's
    /// roles together cover the whole range. A lock or election called NAME needs 'readwrite NAME/
    /// --prefix'.
    GrantPermission {
        /// The role's name.
        role: String,
        /// The permission to grant: read, write or readwrite.
        #[arg(value_name = "TYPE")]
        kind: String,
        #[command(flatten)]
        keys: KeyRangeArgs,
    },
    /// Revoke a permission from a role
    ///
    /// The key or range must be exactly the one that was granted. Solder closes the watches that
    /// have lost their permission.
    RevokePermission {
        /// The role's name.
        role: String,
        #[command(flatten)]
        keys: KeyRangeArgs,
    },
}

#[derive(Args)]
pub(crate) struct KeyRangeArgs {
    /// The key, or the start of a range.
    key: String,
    /// The end of the range (exclusive).
    end: Option<String>,
    /// Apply to all keys that start with KEY.
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,
    /// Apply to KEY and all keys that sort after it.
    #[arg(long)]
    from_key: bool,
}

impl KeyRangeArgs {
    /// Builds etcd's key range. A range end of `\0` means "no upper limit", and the key `\0` is the
    /// first possible key.
    fn range(&self) -> CliResult<KeyRange> {
        let key = self.key.as_bytes();
        let first = if key.is_empty() { b"\0" } else { key };
        let unexpected_end =
            |flag| CliError::usage(format!("unexpected endkey argument with {flag} flag"));

        match (&self.end, self.prefix, self.from_key) {
            (Some(_), true, _) => Err(unexpected_end("--prefix")),
            (Some(_), _, true) => Err(unexpected_end("--from-key")),
            (Some(end), ..) => Ok(KeyRange::new(key, end.as_bytes())),
            (None, true, _) => Ok(KeyRange::prefix(key)),
            (None, _, true) => Ok(KeyRange::new(first, b"\0")),
            (None, ..) => Ok(KeyRange::single(key)),
        }
    }

    /// Returns a warning if the key looks like a glob pattern or a directory. etcd supports
    /// neither.
    fn warning(&self) -> Option<String> {
        if self.end.is_some() || self.from_key {
            return None;
        }

        let key = &self.key;
        let start = key.trim_end_matches('*');
        if start != key {
            Some(format!(
                "the * in {key:?} is part of the key, not a wildcard. For all keys that start with \
                 {start:?}, use '{start}' --prefix"
            ))
        } else if !self.prefix && key.ends_with('/') {
            Some(format!(
                "this permission covers only the key {key:?}. For all keys that start with it, \
                 add --prefix"
            ))
        } else {
            None
        }
    }
}

/// Appends advice to those of etcd's errors that do not say how to fix the problem.
pub(crate) fn with_advice(error: CliError) -> CliError {
    let ErrorKind::Auth(cause) = error.kind() else { return error };

    let advice = match cause {
        AuthError::RootUserMissing => {
            "add it with `solder user add root`, then run `solder user grant-role root root`"
        }
        AuthError::RootRoleMissing => "run `solder user grant-role root root`",
        AuthError::UserExists => "`solder user passwd NAME` changes its password",
        AuthError::UserNotFound => "`solder user list` shows all users",
        AuthError::RoleNotFound => {
            "`solder role list` shows all roles, and `solder role add NAME` adds one"
        }
        AuthError::RoleNotGranted => "`solder user get NAME` shows the user's roles",
        AuthError::PermissionNotGranted => {
            "pass exactly the key or range that was granted, including any --prefix. \
             `solder role get NAME` shows the role's permissions"
        }
        AuthError::InvalidChange => {
            "the user root and its role are needed while authentication is enabled"
        }
        _ => return error,
    };
    error.with_explanation(advice)
}

#[derive(Serialize)]
struct AuthSwitched {
    enabled: bool,
}

impl Report for AuthSwitched {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(if self.enabled {
            "Authentication Enabled"
        } else {
            "Authentication Disabled"
        });
    }
}

pub(crate) async fn auth(command: AuthCommand, session: &Session) -> CliResult {
    let client = &session.client;
    match command {
        AuthCommand::Enable { yes } => {
            if !session.as_etcdctl && !client.auth_status().await?.enabled {
                auth_check::confirm(session, yes).await?;
            }

            let changed = switch_auth(true, session).await?;
            if changed && !session.as_etcdctl {
                errln!(
                    "every client now needs credentials, including scripts on the boards. Use \
                     --user NAME:PASSWORD, SOLDER_USER, or an access token from `solder --user \
                     root access new NAME`. Existing invitations were revoked"
                );
            }
        }
        AuthCommand::Disable => {
            switch_auth(false, session).await?;
        }
        AuthCommand::Status => {
            return session.print(&Response::AuthStatus(&client.auth_status().await?));
        }
    }
    Ok(())
}

/// Enables or disables authentication, and returns whether that was a change.
async fn switch_auth(enabled: bool, session: &Session) -> CliResult<bool> {
    let client = &session.client;
    let changed = session.as_etcdctl || client.auth_status().await?.enabled != enabled;
    if changed && enabled {
        client.auth_enable().await?;
    } else if changed {
        client.auth_disable().await?;
    }

    session.etcdctl_text_printer().print_change(&AuthSwitched { enabled }, changed)?;
    Ok(changed)
}

pub(crate) async fn user(args: IfNeeded<UserCommand>, session: &Session) -> CliResult {
    let IfNeeded { command, if_needed } = args;
    let client = &session.client;
    match command {
        UserCommand::Add { name, new_user_password, no_password, input } => {
            add_user(name, new_user_password, no_password, &input, if_needed, session).await
        }
        UserCommand::Delete { name } => {
            let line = format!("User {name} deleted");
            let result = client.user_delete(&AuthUserDeleteRequest { name }).await;
            print_result(result, if_needed.then_some(AuthError::UserNotFound), &line, session)
        }
        UserCommand::Get { name, detail } => {
            let response = client.user_get(&AuthUserGetRequest { name: name.clone() }).await?;
            if !detail {
                return session.print(&Response::User(&name, &response));
            }

            show_user_details(name, response.roles, session).await
        }
        UserCommand::List => session.print(&Response::Users(&client.users().await?)),
        UserCommand::Passwd { name, input } => {
            change_password(name, &input, if_needed, session).await
        }
        UserCommand::GrantRole { user, role } => grant_role(user, role, session).await,
        UserCommand::RevokeRole { user, role } => {
            let line = format!("Role {role} is revoked from user {user}");
            let request = AuthUserRevokeRoleRequest { name: user, role };
            let result = client.user_revoke_role(&request).await;
            print_result(result, if_needed.then_some(AuthError::RoleNotGranted), &line, session)
        }
    }
}

async fn grant_role(user: String, role: String, session: &Session) -> CliResult {
    let line = format!("Role {role} is granted to user {user}");
    if !session.as_etcdctl {
        let current = session.client.user_get(&AuthUserGetRequest { name: user.clone() }).await?;
        if current.roles.contains(&role) {
            return print_unchanged(&line, current.header, session);
        }
    }

    let response = session.client.user_grant_role(&AuthUserGrantRoleRequest { user, role }).await?;
    print_change(&line, &response, session)
}

async fn add_user(
    name: String,
    new_user_password: Option<String>,
    no_password: bool,
    input: &PasswordArgs,
    if_needed: bool,
    session: &Session,
) -> CliResult {
    // `NAME:PASSWORD` is split only if no flag decides the password. Otherwise the colon is
    // part of the name.
    let (name, password) = match name.split_once(':') {
        Some((name, password)) if new_user_password.is_none() && !no_password => {
            (name.to_owned(), Some(password.to_owned()))
        }
        _ => (name, new_user_password),
    };
    if name.is_empty() {
        return Err(CliError::usage("empty user name is not allowed"));
    }

    let password = match password {
        _ if no_password => String::new(),
        Some(password) => prompt::require_nonempty(password)?,
        None => prompt::new_password(&name, input.interactive)?,
    };

    let options = Some(UserAddOptions { no_password });
    let request =
        AuthUserAddRequest { name: name.clone(), password, options, ..Default::default() };
    let result = session.client.user_add(&request).await;
    let line = format!("User {name} created");
    print_result(result, if_needed.then_some(AuthError::UserExists), &line, session)?;

    if !no_password
        && !session.as_etcdctl
        && let Some((start, _)) = name.split_once(':')
    {
        errln!(
            "Warning: the user name {name:?} contains a colon, so --user and `curl -u` will read \
             it as {start:?}. Prefer a name without a colon"
        );
    }
    Ok(())
}

async fn change_password(
    name: String,
    input: &PasswordArgs,
    if_needed: bool,
    session: &Session,
) -> CliResult {
    let password = prompt::new_password(&name, input.interactive)?;

    // Only a login can compare the password, so this needs authentication to be enabled.
    let login = AuthenticateRequest { name: name.clone(), password: password.clone() };
    if if_needed && let Ok(response) = session.client.call(&login).await {
        return print_unchanged("The password is unchanged", response.header, session);
    }
    let request = AuthUserChangePasswordRequest {
        name,
        password,
        fail_if_ignored: !session.as_etcdctl,
        ..Default::default()
    };

    // If the server requires a login and none was given, retry as the board's
    // administrator.
    let is_anonymous = session.client.options().authorization.is_none();
    let response = match session.client.user_change_password(&request).await {
        Err(error) if !session.as_etcdctl && is_anonymous && needs_login(&error) => {
            match console::call(&session.client, &request).await {
                Some(response) => response?,
                None => return Err(error.into()),
            }
        }
        response => response?,
    };
    print_change("Password updated", &response, session)
}

pub(crate) async fn role(args: IfNeeded<RoleCommand>, session: &Session) -> CliResult {
    let IfNeeded { command, if_needed } = args;
    let client = &session.client;
    match command {
        RoleCommand::Add { name } => {
            let line = format!("Role {name} created");
            let result = client.role_add(&AuthRoleAddRequest { name }).await;
            print_result(result, if_needed.then_some(AuthError::RoleExists), &line, session)
        }
        RoleCommand::Delete { name } => {
            let line = format!("Role {name} deleted");
            let result = client.role_delete(&AuthRoleDeleteRequest { role: name }).await;
            print_result(result, if_needed.then_some(AuthError::RoleNotFound), &line, session)
        }
        RoleCommand::Get { name } => show_role(session, name).await,
        RoleCommand::List => session.print(&Response::Roles(&client.roles().await?)),
        RoleCommand::GrantPermission { role, kind, keys } => {
            grant_permission(role, &kind, &keys, session).await
        }
        RoleCommand::RevokePermission { role, keys } => {
            revoke_permission(role, &keys, if_needed, session).await
        }
    }
}

async fn grant_permission(
    role: String,
    kind: &str,
    keys: &KeyRangeArgs,
    session: &Session,
) -> CliResult {
    let perm_type = match kind.to_ascii_lowercase().as_str() {
        "read" => PermissionType::Read,
        "write" => PermissionType::Write,
        "readwrite" => PermissionType::ReadWrite,
        _ => {
            let hint = ". Use read, write or readwrite, followed by the key";
            let hint = if session.as_etcdctl { "" } else { hint };
            return Err(CliError::usage(format!("invalid permission type: {kind}{hint}")));
        }
    };

    let range = keys.range()?;
    if !session.as_etcdctl && (range.key.is_empty() || range.is_empty()) {
        let refused = AuthError::InvalidChange;
        return Err(CliError::other(format!(
            "{refused}: the range is empty. END must sort after KEY. For all keys, use '' --prefix"
        ))
        .with_code(ErrorCode::InvalidInput));
    }

    let KeyRange { key, range_end } = range;
    store_permission(role, Permission { perm_type, key, range_end }, session).await?;

    if !session.as_etcdctl
        && let Some(warning) = keys.warning()
    {
        errln!("Warning: {warning}");
    }
    Ok(())
}

async fn store_permission(role: String, permission: Permission, session: &Session) -> CliResult {
    let line = format!("Role {role} updated");
    if !session.as_etcdctl {
        let current = session.client.role_get(&AuthRoleGetRequest { role: role.clone() }).await?;
        if current.perm.contains(&permission) {
            return print_unchanged(&line, current.header, session);
        }
    }

    let request = AuthRoleGrantPermissionRequest { name: role, perm: Some(permission) };
    print_change(&line, &session.client.role_grant_permission(&request).await?, session)
}

async fn revoke_permission(
    role: String,
    keys: &KeyRangeArgs,
    if_needed: bool,
    session: &Session,
) -> CliResult {
    let KeyRange { key, range_end } = keys.range()?;
    let first = &keys.key;
    let end = String::from_utf8_lossy(&range_end).into_owned();
    let line = match end.as_str() {
        "" => format!("Permission of key {first} is revoked from role {role}"),
        "\0" => format!("Permission of range [{first}, <open ended> is revoked from role {role}"),
        end => format!("Permission of range [{first}, {end}) is revoked from role {role}"),
    };

    let request = AuthRoleRevokePermissionRequest { role, key, range_end };
    let result = session.client.role_revoke_permission(&request).await;
    print_result(result, if_needed.then_some(AuthError::PermissionNotGranted), &line, session)
}

/// A user, and the permissions of each of its roles.
#[derive(Serialize)]
struct UserDetails {
    name: String,
    roles: Vec<String>,
    /// The output of `role get` for each role.
    #[serde(serialize_with = "serialize_json_texts")]
    details: Vec<Vec<u8>>,
}

fn serialize_json_texts<S: Serializer>(
    texts: &[Vec<u8>],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let values: Result<Vec<Value>, _> =
        texts.iter().map(|text| serde_json::from_slice(text)).collect();
    values.map_err(ser::Error::custom)?.serialize(serializer)
}

impl Report for UserDetails {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("User: {}", self.name));
        for role in &self.details {
            output.line("");
            output.bytes(role);
        }
    }
}

async fn show_user_details(name: String, roles: Vec<String>, session: &Session) -> CliResult {
    let mut details = Vec::new();
    for role in &roles {
        let response = session.client.role_get(&AuthRoleGetRequest { role: role.clone() }).await?;
        details.push(session.style.render(&Response::Role(role, &response))?);
    }
    session.etcdctl_text_printer().print(&UserDetails { name, roles, details })
}

async fn show_role(session: &Session, name: String) -> CliResult {
    let response = session.client.role_get(&AuthRoleGetRequest { role: name.clone() }).await?;
    session.print(&Response::Role(&name, &response))
}

/// Prints the result of a request. The error `tolerated` means that the change was already made.
fn print_result(
    result: Result<AuthChangeResponse, ClientError>,
    tolerated: Option<AuthError>,
    line: &str,
    session: &Session,
) -> CliResult {
    match result {
        Err(error) if tolerated.map(ErrorKind::Auth) == Some(error.kind()) => {
            print_unchanged(&format!("Nothing was changed ({error})"), None, session)
        }
        result => print_change(line, &result?, session),
    }
}

/// The `simple` format prints `line`.
fn print_change(line: &str, response: &AuthChangeResponse, session: &Session) -> CliResult {
    session.print_change(&Response::AuthChanged(line, response), true)
}

fn print_unchanged(line: &str, header: Option<ResponseHeader>, session: &Session) -> CliResult {
    session.print_change(&Response::AuthChanged(line, &AuthChangeResponse { header }), false)
}
