//! Generates secrets from the operating system's random number generator.

use ring::rand::{SecureRandom as _, SystemRandom};

/// Returns 128 cryptographically secure random bits. Use `fastrand` for numbers that only need to
/// be unique.
pub fn random_secret() -> [u8; 16] {
    let mut secret = [0; 16];
    SystemRandom::new().fill(&mut secret).expect("the system has randomness once it has booted");
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_distinct_and_nonzero() {
        let secret = random_secret();

        assert_ne!(secret, random_secret());
        assert_ne!(secret, [0; 16]);
    }
}
