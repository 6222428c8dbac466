//! Checks users' passwords and issues login tokens. bcrypt takes tens to hundreds of milliseconds,
//! so a dedicated thread checks one password at a time while other clients are still served.
//!
//! A password that was correct in the last few minutes is accepted from a cache. Otherwise the
//! client must be within its limit on failed attempts before the thread runs bcrypt.
//!
//! The auth revision is the version of the users and roles. A login records the auth revision at
//! which the password was correct, so that a later password change invalidates the login.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use futures_lite::future::{block_on, or};
use smol::channel::{Receiver, Sender, TrySendError, bounded};
use solder_auth::{Jwt, JwtCache, Login, LoginLimiter, PasswordCache, password};
use solder_base::secret::random_secret;
use solder_base::system;
use solder_base::tls::Clock;
use solder_base::types::{AuthError, PasswordHash};

use super::user_session::{Expiry, UserSession};
use crate::Api;
use crate::codec::{ApiError, ApiResult, Code};

/// The length of the thread's queue. The slowest board needs ten seconds for this many passwords.
const QUEUE_LEN: usize = 16;

/// Delays the rejection of a rate-limited attempt, so that a password guesser does not slow down
/// other clients.
const REJECT_DELAY: Duration = Duration::from_millis(100);

/// The stack size of the thread.
const STACK_BYTES: usize = 256 << 10;

type HashJob = Box<dyn FnOnce() + Send>;

/// The queues of the hashing thread.
struct HashQueues {
    /// These jobs run first, so that other clients' logins cannot keep a user from switching off.
    urgent: Sender<HashJob>,
    ordinary: Sender<HashJob>,
}

/// The state for checking passwords and tokens, shared by all requests.
pub struct PasswordChecker {
    options: solder_auth::Options,
    /// `None` if the server issues etcd's "simple" tokens, which it keeps in memory, instead of
    /// JWTs.
    jwt: Option<Arc<Jwt>>,
    verified_jwts: RefCell<JwtCache>,
    /// Limits failed attempts.
    attempts: RefCell<LoginLimiter>,
    /// The passwords that were recently correct.
    cache: RefCell<PasswordCache>,
    /// The queues of the hashing thread, which is started on first use.
    jobs: OnceCell<HashQueues>,
}

impl PasswordChecker {
    pub(crate) fn new(options: solder_auth::Options) -> PasswordChecker {
        let jwt =
            options.jwt.as_ref().map(|keys| Jwt::new(keys).expect("the settings were checked"));

        PasswordChecker {
            options,
            jwt: jwt.map(Arc::new),
            verified_jwts: RefCell::default(),
            attempts: RefCell::default(),
            cache: RefCell::new(PasswordCache::new(random_secret())),
            jobs: OnceCell::new(),
        }
    }

    /// Returns the hash to store for a new password. As in etcd, the hash that the client has sent
    /// counts only if the password is empty.
    pub(crate) async fn hash(&self, password: String, sent_hash: &str) -> ApiResult<PasswordHash> {
        let cost = self.options.bcrypt_cost;
        if password.is_empty() {
            return password::decode_hash(sent_hash, cost)
                .map_err(|error| ApiError::new(Code::InvalidArgument, error.to_string()));
        }

        let is_urgent = false;
        let hashed = self.run_on_worker(is_urgent, move || password::hash(&password, cost)).await?;
        hashed.map_err(ApiError::unknown)
    }

    /// Returns whether `password` matches `hash`, which is `None` for an unknown user. That case
    /// also runs bcrypt, so that the timing does not reveal which users exist.
    async fn verify(
        &self,
        password: String,
        hash: Option<PasswordHash>,
        is_urgent: bool,
    ) -> ApiResult<bool> {
        let cost = self.options.bcrypt_cost;
        self.run_on_worker(is_urgent, move || password::verify(&password, hash.as_ref(), cost))
            .await
    }

    /// Runs `work` on the hashing thread and returns its result. Fails if the queue is full.
    async fn run_on_worker<T: Send + 'static>(
        &self,
        is_urgent: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult<T> {
        let (sender, receiver) = bounded(1);
        let job = move || {
            // The client may have disconnected.
            let _ = sender.try_send(work());
        };

        let queues = self.worker()?;
        let queue = if is_urgent { &queues.urgent } else { &queues.ordinary };
        match queue.try_send(Box::new(job)) {
            Ok(()) => receiver.recv().await.map_err(|_| worker_stopped()),
            Err(TrySendError::Full(_)) => Err(ApiError::too_many_logins()),
            Err(TrySendError::Closed(_)) => Err(worker_stopped()),
        }
    }

    /// Returns the queues of the hashing thread, and starts the thread if necessary.
    fn worker(&self) -> ApiResult<&HashQueues> {
        if let Some(jobs) = self.jobs.get() {
            return Ok(jobs);
        }

        let (urgent, urgent_jobs) = bounded(QUEUE_LEN);
        let (ordinary, ordinary_jobs) = bounded(QUEUE_LEN);
        thread::Builder::new()
            .name("passwords".into())
            .stack_size(STACK_BYTES)
            .spawn(move || run_worker(&urgent_jobs, &ordinary_jobs))
            .map_err(|error| ApiError::unknown(format!("cannot check passwords: {error}")))?;
        Ok(self.jobs.get_or_init(|| HashQueues { urgent, ordinary }))
    }
}

/// Runs jobs until the server stops. The priority is low, so that clients that are already logged
/// in come first.
fn run_worker(urgent: &Receiver<HashJob>, ordinary: &Receiver<HashJob>) {
    system::lower_priority();

    while let Ok(job) = block_on(or(urgent.recv(), ordinary.recv())) {
        job();
    }
}

impl Api {
    /// Returns `None` if the server uses simple tokens. It also does so if a thief may have its key.
    pub(super) fn jwt(&self) -> Option<&Arc<Jwt>> {
        self.passwords.jwt.as_ref().filter(|jwt| !self.member.auth().is_jwt_key_stolen(jwt))
    }

    /// Call this when an SD card was stolen. All boards have the same key, so the card may hold it.
    pub(crate) async fn retire_jwt_key(&self) -> ApiResult {
        let Some(jwt) = self.jwt() else { return Ok(()) };
        self.member.auth().report_stolen_jwt_key(jwt).await.map_err(ApiError::from_write)?;

        log::warn!(
            "a stolen SD card may hold the key of --auth-token, so the boards now issue simple \
             tokens. To use JSON Web Tokens again, give all boards a new key"
        );
        Ok(())
    }

    /// Issues a login token for a user whose password has been verified.
    pub async fn issue_token(&self, login: Login) -> ApiResult<String> {
        let Some(jwt) = self.jwt().cloned() else {
            let ttl = self.passwords.options.token_ttl;
            return Ok(self.member.auth().issue_login_token(login, ttl));
        };

        let now = unix_time()?;
        let sign = move || jwt.issue(&login.user, login.auth_revision, now);
        let token = self.passwords.run_on_worker(self.is_urgent, sign).await?;
        token.map_err(ApiError::unknown)
    }

    /// Returns the session of the user whose token this is. Fails if the token is invalid or has
    /// expired.
    pub(super) async fn verify_token(&self, token: &str) -> ApiResult<UserSession> {
        let session = match self.jwt() {
            Some(jwt) => self.verify_jwt(jwt, token)?,
            None => {
                let login = self.use_simple_token(token).await?;
                let used_at = Cell::new(Instant::now());
                UserSession::new(login, Expiry::WhenUnused { token: token.to_owned(), used_at })
            }
        };

        // The token may have expired in the cache, the user may have been deleted, or the password
        // may have changed.
        session.check_held(&self.member.auth().users())?;
        Ok(session)
    }

    /// Returns the login of a simple token, and extends its lifetime.
    pub(super) async fn use_simple_token(&self, token: &str) -> ApiResult<Login> {
        let ttl = self.passwords.options.token_ttl;
        let login = self.member.auth().verify_login_token(token, ttl).await;
        Ok(login.ok_or(AuthError::InvalidToken)?)
    }

    fn verify_jwt(&self, jwt: &Jwt, token: &str) -> ApiResult<UserSession> {
        let now = unix_time()?;
        let mut cache = self.passwords.verified_jwts.borrow_mut();
        let verified = cache.get_or_verify(token, || jwt.verify(token, now));
        let verified = verified.ok_or(AuthError::InvalidToken)?;

        let login = Login { user: verified.user, auth_revision: verified.auth_revision };
        Ok(UserSession::new(login, Expiry::At(verified.ends_at_uptime)))
    }

    /// Verifies a password, and returns the auth revision at which it was correct.
    pub async fn check_password(&self, name: &str, password: String) -> ApiResult<u64> {
        let users = self.member.auth().users();
        if !users.is_enabled {
            return Err(AuthError::NotEnabled.into());
        }

        let passwords = &self.passwords;
        if passwords.cache.borrow().contains(name, &password, users.revision, Instant::now()) {
            return Ok(users.revision);
        }

        let client_ip = self.client_ip;
        let wait = passwords.attempts.borrow().retry_after(client_ip, name, Instant::now());
        if let Some(wait) = wait {
            Timer::after(REJECT_DELAY).await;
            return Err(too_many_attempts(client_ip, wait));
        }

        let user = users.users.get(name);
        if user.is_some_and(|user| user.password.is_none()) {
            return Err(AuthError::NoPassword.into());
        }

        let hash = user.and_then(|user| user.password.clone());
        let is_correct = passwords.verify(password.clone(), hash, self.is_urgent).await?;
        if !is_correct {
            passwords.attempts.borrow_mut().record_failure(client_ip, name, Instant::now());
            self.log_failed_login(client_ip, format_args!("a wrong password for user {name:?}"));
            return Err(AuthError::WrongPassword.into());
        }

        passwords.attempts.borrow_mut().record_success(client_ip, name);
        passwords.cache.borrow_mut().insert(name, &password, users.revision, Instant::now());
        Ok(users.revision)
    }
}

/// Returns the Unix time. Fails if the clock has not been set yet.
fn unix_time() -> ApiResult<Duration> {
    let Some(time) = Clock(SystemTime::now).plausible_time() else {
        let reason = "cannot check whether tokens have expired, because this board's clock is \
                      earlier than Solder's release date. Set the clock, or send a password with \
                      each request (`--user`, `curl -u`)";
        return Err(ApiError::from(AuthError::InvalidToken).because(reason));
    };
    Ok(time)
}

fn worker_stopped() -> ApiError {
    ApiError::unknown("the thread that checks passwords has stopped. Restart this board")
}

fn too_many_attempts(client_ip: IpAddr, wait: Duration) -> ApiError {
    // Round up, so that the client does not retry too early.
    let seconds = wait.as_secs() + 1;
    ApiError::new(Code::ResourceExhausted, "etcdserver: too many requests")
        .because(format!("too many wrong passwords from {client_ip}: try again in {seconds} s"))
        .with_retry_after(seconds)
}
