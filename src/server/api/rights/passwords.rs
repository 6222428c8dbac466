//! Checks users' passwords and issues login tokens. bcrypt takes tens to hundreds of milliseconds, so a dedicated
//! thread checks one password at a time while other clients are still served.
//!
//! ```text
//!   name, password --> cached? --> too many failed attempts? --> thread: bcrypt --> cached for a few minutes
//! ```

use std::{
    cell::{OnceCell, RefCell},
    net::IpAddr,
    sync::Arc,
    thread,
    time::{Duration, Instant, SystemTime},
};

use async_io::Timer;
use smol::channel::{Receiver, Sender, TrySendError, bounded};
use solder_base::{
    system,
    tls::Clock,
    types::{AuthError, PasswordHash},
};
use solder_node::{
    auth::{self, Attempts, Jwt, Remembered, password},
    member::{Login, draw},
};

use crate::api::{
    Api,
    forms::{Code, Refusal},
};

/// The length of the thread's queue. The slowest board needs ten seconds for this many passwords.
const WAITING_MAX: usize = 16;

/// Delays the rejection of a rate-limited attempt, so that a password guesser does not slow down other clients.
const REFUSED_AFTER: Duration = Duration::from_millis(100);

const STACK_BYTES: usize = 256 << 10;

type Job = Box<dyn FnOnce() + Send>;

pub(crate) struct Passwords {
    options: auth::Options,
    /// `None` if the server issues simple tokens instead of JWTs.
    jwt: Option<Arc<Jwt>>,
    attempts: RefCell<Attempts>,
    remembered: RefCell<Remembered>,
    /// The queue of the hashing thread, which is started on first use.
    jobs: OnceCell<Sender<Job>>,
}

impl Passwords {
    pub(crate) fn new(options: auth::Options) -> Passwords {
        let jwt = options.jwt.as_ref().map(|keys| Jwt::new(keys).expect("the settings were checked"));
        Passwords {
            options,
            jwt: jwt.map(Arc::new),
            attempts: RefCell::default(),
            remembered: RefCell::new(Remembered::new(draw())),
            jobs: OnceCell::new(),
        }
    }

    pub(crate) async fn hash(&self, password: String) -> Result<PasswordHash, Refusal> {
        let cost = self.options.bcrypt_cost;
        self.compute(move || password::hash(&password, cost)).await?.map_err(Refusal::unknown)
    }

    async fn verify(&self, password: String, hash: Option<PasswordHash>) -> Result<bool, Refusal> {
        let cost = self.options.bcrypt_cost;
        self.compute(move || password::verify(&password, hash.as_ref(), cost)).await
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let ended =
            || Refusal::unknown("the thread that checks passwords has ended: restart this board".into());
        let (done, result) = bounded(1);
        let job = move || {
            // The client may have disconnected.
            let _ = done.try_send(work());
        };
        match self.thread()?.try_send(Box::new(job)) {
            Ok(()) => result.recv().await.map_err(|_| ended()),
            Err(TrySendError::Full(_)) => Err(Refusal::TOO_MANY_LOGINS),
            Err(TrySendError::Closed(_)) => Err(ended()),
        }
    }

    fn thread(&self) -> Result<&Sender<Job>, Refusal> {
        if let Some(jobs) = self.jobs.get() {
            return Ok(jobs);
        }
        let (jobs, coming) = bounded(WAITING_MAX);
        let thread = thread::Builder::new().name("passwords".into()).stack_size(STACK_BYTES);
        let started = thread.spawn(move || run(&coming));
        started.map_err(|error| Refusal::unknown(format!("passwords cannot be checked: {error}")))?;
        Ok(self.jobs.get_or_init(|| jobs))
    }
}

/// Runs jobs until the server stops. The priority is low, so that clients that are already logged in come first.
fn run(jobs: &Receiver<Job>) {
    system::lower_priority();
    while let Ok(job) = jobs.recv_blocking() {
        job();
    }
}

impl Api {
    /// Issues a login token for a user whose password has been verified.
    pub(crate) async fn make_token(&self, login: Login) -> Result<String, Refusal> {
        let Some(jwt) = self.passwords.jwt.clone() else {
            return Ok(self.member.auth().log_in(login, self.passwords.options.token_ttl));
        };
        let now = now()?;
        let made = self.passwords.compute(move || jwt.make(&login.user, login.at, now)).await?;
        made.map_err(Refusal::unknown)
    }

    /// Returns the login that a token belongs to. Fails if the token is invalid or has expired.
    pub(crate) async fn login_of(&self, token: &str) -> Result<Login, Refusal> {
        let login = match &self.passwords.jwt {
            Some(jwt) => self.web_login(jwt, token, now()?),
            None => self.member.auth().login(token, self.passwords.options.token_ttl).await,
        };
        let login = login.filter(|login| self.member.auth().users().is_login_valid(&login.user, login.at));
        login.ok_or_else(|| AuthError::InvalidToken.into())
    }

    fn web_login(&self, jwt: &Jwt, token: &str, now: Duration) -> Option<Login> {
        // Verified JWTs share the password cache under the empty name, which no user can have.
        const TOKENS: &str = "";
        let (revision, passwords) = (self.member.auth().users().revision, &self.passwords);
        let is_known = passwords.remembered.borrow().knows(TOKENS, token, revision, Instant::now());
        let (user, at) = if is_known { Jwt::read_again(token, now)? } else { jwt.read(token)? };
        if !is_known {
            passwords.remembered.borrow_mut().add(TOKENS, token, revision, Instant::now());
        }
        Some(Login { user, at })
    }

    /// Verifies a password, and returns the auth revision at which it was correct.
    pub(crate) async fn check_password(&self, name: &str, given: String) -> Result<u64, Refusal> {
        let users = self.member.auth().users();
        if !users.is_enabled {
            return Err(AuthError::NotEnabled.into());
        }
        let (passwords, from) = (&self.passwords, self.from);
        if passwords.remembered.borrow().knows(name, &given, users.revision, Instant::now()) {
            return Ok(users.revision);
        }
        let wait = passwords.attempts.borrow().wait(from, name, Instant::now());
        if let Some(wait) = wait {
            Timer::after(REFUSED_AFTER).await;
            return Err(too_many_attempts(from, wait));
        }
        let user = users.users.get(name);
        if user.is_some_and(|user| user.password.is_none()) {
            return Err(AuthError::NoPassword.into());
        }
        let hash = user.and_then(|user| user.password.clone());
        if !passwords.verify(given.clone(), hash).await? {
            passwords.attempts.borrow_mut().failed(from, name, Instant::now());
            self.tell_of_wrong_password(name);
            return Err(AuthError::WrongPassword.into());
        }
        passwords.attempts.borrow_mut().succeeded(from, name);
        passwords.remembered.borrow_mut().add(name, &given, users.revision, Instant::now());
        Ok(users.revision)
    }

    fn tell_of_wrong_password(&self, name: &str) {
        if let Some(left_out) = self.wrong_credentials.borrow_mut().may(Instant::now()) {
            log::warn!(
                "a client at {} has given a wrong password for the user {name:?}{left_out}",
                self.from
            );
        }
    }
}

/// Returns the Unix time. Fails if the clock has not been set yet.
fn now() -> Result<Duration, Refusal> {
    Clock(SystemTime::now).plausible().ok_or_else(|| {
        let why = "the clock of this board is before the date of its release, so the time of tokens cannot be checked: set the clock, or log \
                   in with a password for each request (`--user`, `curl -u`)";
        Refusal::from(AuthError::InvalidToken).because(why)
    })
}

fn too_many_attempts(from: IpAddr, wait: Duration) -> Refusal {
    let seconds = wait.as_secs() + 1;
    Refusal {
        explanation: Some(format!("too many wrong passwords from {from}: try again in {seconds} s")),
        retry_after_s: Some(seconds),
        ..Refusal::told(Code::ResourceExhausted, "etcdserver: too many requests")
    }
}
