//! A security setting that cannot be enforced keeps the server from starting, or causes a warning.
//!
//! In flags, `DIR` is the test's directory. It has a certificate authority (CA) in `ca.crt`, and
//! each other certificate in `NAME.crt` and `NAME.key`. The file `x` does not exist.

use test_support::golden;

use super::pki::Pki;

#[test]
#[ignore = "slow"]
fn rejects_settings_that_it_cannot_enforce() {
    let pki = Pki::new();

    for flags in [
        // Checks of client certificates need a server certificate and a CA.
        "--client-crl-file=x",
        "--auto-tls --client-cert-allowed-hostname=a",
        // A certificate is not a valid certificate revocation list (CRL).
        "--auto-tls --trusted-ca-file=DIR/ca.crt --client-crl-file=DIR/ca.crt \
         --listen-client-http-urls=unixs://DIR/socket",
        // The server listens on `http://`, where clients present no certificate.
        "--auto-tls --trusted-ca-file=x --client-crl-file=x",
        "--auto-tls --trusted-ca-file=x --client-cert-allowed-hostname=a",
        // Checks of peer certificates need `--peer-cert-file`, even with `--peer-auto-tls`.
        "--peer-auto-tls --peer-client-cert-auth",
        "--peer-auto-tls --peer-cert-allowed-cn=a",
        // The key file is missing.
        "--peer-client-cert-file=x",
        // These two flags are mutually exclusive.
        "--peer-cert-allowed-cn=a --peer-cert-allowed-hostname=a",
        // The peer URL is also `http://`.
        "--peer-cert-file=x --peer-key-file=x --peer-trusted-ca-file=x --peer-crl-file=x",
        // An unknown cipher suite, an unsupported suite, a suite that needs TLS 1.3, and an empty
        // range of versions.
        "--cipher-suites=AES",
        "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA",
        "--cipher-suites=TLS_AES_128_GCM_SHA256 --tls-max-version=TLS1.2",
        "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
        // The certificate has an EC key, but the method needs an RSA key.
        "--auth-token=jwt,sign-method=RS256,pub-key=DIR/ca.crt",
    ] {
        golden::assert_message(flags, &pki.startup_error(flags));
    }
}

#[test]
fn warns_about_urls_that_need_no_certificate() {
    const WARNING: &str = "need no certificate";
    let pki = Pki::with_certificates(&["a"]);

    // The flags require certificates, but `Server` listens on `http://` URLs.
    let server = pki.start_server(
        "--auto-tls --trusted-ca-file=DIR/ca.crt --client-cert-auth --peer-client-cert-auth \
         --peer-cert-file=DIR/a.crt --peer-key-file=DIR/a.key --peer-trusted-ca-file=DIR/ca.crt",
    );

    server.wait_for_log(&format!("clients at http://{} {WARNING}", server.address()));
    server.wait_for_log(&format!("peers at http://127.0.0.1:0 {WARNING}"));
}
