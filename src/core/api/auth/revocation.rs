//! Keeps a request from seeing or changing anything after its client has lost the right to do so.
//!
//! **Reads.** The engine learns of a change to users or tokens before it delivers any later data.
//! So the client's rights are checked again each time before its handler is polled
//! ([`Api::while_authorized`]). Whatever the handler reads, after a read barrier or from a watch,
//! it then reads with the rights as of that data.
//!
//! **Changes.** This board may not have applied the latest revocation yet, and a change cannot be
//! taken back:
//!
//! | change | what stops it |
//! |---|---|
//! | keys and leases, by a user or a trusted client | the store, when it applies the write |
//! | keys and leases, by an access token | a read barrier before the proposal |
//! | anything else that needs a quorum | a read barrier: [`Api::begin_cluster_change`] |
//! | what also works without a quorum | the same, if possible: [`Api::begin_board_change`] |
//!
//! A board that is cut off from the cluster uses the users and tokens that it knows.

use std::future::{pending, poll_fn};
use std::task::Poll;

use async_io::Timer;
use futures_lite::FutureExt as _;
use futures_lite::future::or;
use solder_base::signal::within;
use solder_base::types::{AuthError, ROOT};
use solder_client::internal::ErrorClass;

use super::caller::{Caller, Principal, Stage};
use super::user_session::UserSession;
use crate::Api;
use crate::codec::{ApiError, ApiResult};

impl Api {
    /// Runs `serving`, and drops it as soon as the client loses a right that it has used.
    pub(crate) fn while_authorized<T>(
        &self,
        caller: &Caller,
        serving: impl Future<Output = T> + Unpin,
    ) -> impl Future<Output = ApiResult<T>> {
        let revoked = async {
            let find_error = || self.check_request(caller).err();
            Err(self.wait_for_error(caller, find_error).await)
        };
        // `revoked` is polled first, so `serving` sees nothing that came after the revocation.
        or(revoked, async { Ok(serving.await) })
    }

    /// Like `while_authorized`, for a request that ends by itself. It is cheaper, because a
    /// revocation need not wake such a request.
    pub(crate) async fn check_each_poll<T>(
        &self,
        caller: &Caller,
        mut serving: impl Future<Output = T> + Unpin,
    ) -> ApiResult<T> {
        // A write can wait for its turn, for example if it is large, and must not outlast its token.
        if caller.access_token().is_some() {
            return Box::pin(self.while_authorized(caller, serving)).await;
        }

        let checked = poll_fn(|context| match self.check_request(caller) {
            Ok(()) => serving.poll(context).map(Ok),
            Err(error) => Poll::Ready(Err(error)),
        });
        checked.await
    }

    /// Waits until the client loses a right that it has used. This is for a committed request that
    /// must clean up before it ends.
    pub(crate) async fn wait_for_revocation(&self, caller: &Caller) -> ApiError {
        self.wait_for_error(caller, || self.check_rights(caller).err()).await
    }

    /// Calls `find_error` whenever the users or tokens change, and when the login expires.
    async fn wait_for_error(
        &self,
        caller: &Caller,
        find_error: impl FnMut() -> Option<ApiError>,
    ) -> ApiError {
        let found = self.member.auth().wait_for(find_error);
        let Some(time_left) = caller.user().and_then(UserSession::time_left) else {
            return found.await;
        };

        let wake_at_expiry = async {
            Timer::after(time_left).await;
            pending().await
        };
        // Boxed, so that other streams do not reserve memory for the timer.
        Box::pin(or(wake_at_expiry, found)).await
    }

    /// Fails if the request must end now.
    fn check_request(&self, caller: &Caller) -> ApiResult {
        match caller.stage.get() {
            Stage::Started | Stage::Committed => Ok(()),
            Stage::Authorized => self.check_rights(caller),
            Stage::Changing => self.check_rights(caller).map_err(ApiError::of_unconfirmed_write),
        }
    }

    /// Fails if the client's credential has ended, or no longer permits what the request has used.
    pub(super) fn check_rights(&self, caller: &Caller) -> ApiResult {
        let auth = self.member.auth();
        match &caller.principal {
            Principal::Board => Ok(()),
            Principal::AccessToken(grant) if auth.is_granted(grant) => Ok(()),
            Principal::AccessToken(_) => Err(ApiError::wrong_credential()),

            // Disabling authentication takes nothing from a client that then needs no credential.
            _ if caller.is_open && !auth.is_enabled() => Ok(()),
            Principal::Trusted => Err(ApiError::login_required()),
            Principal::User(user) if user.is_from_jwt() && self.jwt().is_none() => {
                Err(AuthError::InvalidToken.into())
            }
            Principal::User(user) => user.check_held(&auth.users()),
            Principal::Unauthenticated(error) => Err(error.clone()),
        }
    }

    /// Call this between authorizing and making a change that needs a quorum, but is not proposed
    /// with the client's authority. If the client has lost its right, the request ends here.
    pub async fn begin_cluster_change(&self, caller: &Caller) -> ApiResult {
        if self.may_have_lost_rights(caller) {
            self.catch_up().await?;
        }
        caller.begin_change();
        Ok(())
    }

    /// Like `begin_cluster_change`, for a change that must also work without a quorum, such as
    /// switching one of this board's outputs.
    pub async fn begin_board_change(&self, caller: &Caller) {
        if self.may_have_lost_rights(caller) {
            self.try_to_catch_up().await;
        }
        caller.begin_change();
    }

    /// Authentication cannot be enabled without a root user. So clusters that use no credentials do
    /// not pay a read barrier for each command and each renewal.
    pub(crate) fn may_have_lost_rights(&self, caller: &Caller) -> bool {
        !caller.is_trusted() || self.has_root_user()
    }

    pub(super) fn has_root_user(&self) -> bool {
        self.member.auth().users().is_root(ROOT)
    }

    /// Waits until this board has applied every acknowledged change to users and tokens.
    pub(crate) async fn catch_up(&self) -> ApiResult {
        let result = Box::pin(self.member.auth().catch_up()).await;
        result.map_err(|error| ApiError::from(error).with_class(ErrorClass::Unavailable))
    }

    /// Like `catch_up`, but gives up soon if there is no quorum.
    pub async fn try_to_catch_up(&self) {
        if self.member.health().is_current() {
            Box::pin(within(self.member.call_timeouts().quorum, self.catch_up())).await;
        }
    }
}
