//! Generates secrets from the operating system's random number generator.

use rustls::crypto::ring;

/// Returns 128 cryptographically secure random bits. Use `fastrand` for numbers that only need to
/// be unique.
pub fn random_secret() -> [u8; 16] {
    let mut secret = [0; 16];
    let filled = ring::default_provider().secure_random.fill(&mut secret);
    filled.expect("the system has randomness once it has booted");
    secret
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_the_same() {
        let secret = random_secret();
        assert!(secret != random_secret() && secret != [0; 16], "{secret:?}");
    }
}
