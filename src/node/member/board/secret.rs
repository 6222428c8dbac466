//! Generates secrets from the operating system's random number generator.

use rustls::crypto::ring;

/// Returns 128 cryptographically secure random bits. Use `fastrand` for numbers that only need to be unique.
pub fn draw() -> [u8; 16] {
    let mut drawn = [0; 16];
    let filled = ring::default_provider().secure_random.fill(&mut drawn);
    filled.expect("the system has randomness once it has booted");
    drawn
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_the_same() {
        let drawn = draw();
        assert!(drawn != draw() && drawn != [0; 16], "{drawn:?}");
    }
}
