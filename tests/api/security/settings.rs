//! A security setting that cannot be enforced keeps the server from starting.

use super::pki::Pki;
use super::wait_for_log;

#[test]
fn rejects_settings_that_it_cannot_enforce() {
    let pki = Pki::new(&[]);

    for (flags, message) in [
        ("--client-crl-file=x", "--client-crl-file requires it"),
        ("--auto-tls --client-cert-allowed-hostname=a", "--trusted-ca-file is missing"),
        (
            "--auto-tls --trusted-ca-file=DIR/ca.crt --client-crl-file=DIR/ca.crt \
             --listen-client-http-urls=unixs://DIR/socket",
            "is not a valid certificate revocation list",
        ),
        (
            "--auto-tls --trusted-ca-file=x --client-crl-file=x",
            "cannot be enforced over plain HTTP",
        ),
        (
            "--auto-tls --trusted-ca-file=x --client-cert-allowed-hostname=a",
            "cannot be enforced over plain HTTP",
        ),
        ("--peer-auto-tls --peer-client-cert-auth", "--peer-cert-file is missing"),
        ("--peer-auto-tls --peer-cert-allowed-cn=a", "--peer-cert-allowed-cn requires it"),
        ("--peer-client-cert-file=x", "--peer-client-key-file is missing"),
        ("--peer-cert-allowed-cn=a --peer-cert-allowed-hostname=a", "mutually exclusive"),
        (
            "--peer-cert-file=x --peer-key-file=x --peer-trusted-ca-file=x --peer-crl-file=x",
            "--peer-crl-file cannot be enforced at http://",
        ),
        ("--cipher-suites=AES", "unexpected TLS cipher suite"),
        ("--cipher-suites=TLS_RSA_WITH_RC4_128_SHA", "does not support TLS_RSA_WITH_RC4_128_SHA"),
        ("--cipher-suites=TLS_AES_128_GCM_SHA256 --tls-max-version=TLS1.2", "need TLS 1.3"),
        ("--tls-min-version=TLS1.3 --tls-max-version=TLS1.2", "greater than max version"),
        ("--auth-token=jwt,sign-method=RS256,pub-key=DIR/ca.crt", "not a key for this sign-method"),
    ] {
        let log = pki.startup_error(flags);
        assert!(log.contains(message), "{flags}: {log}");
    }
}

#[test]
fn warns_about_urls_that_need_no_certificate() {
    let pki = Pki::new(&["a"]);
    let server = pki.serve(
        "--auto-tls --trusted-ca-file=DIR/ca.crt --client-cert-auth --peer-client-cert-auth \
         --peer-cert-file=DIR/a.crt --peer-key-file=DIR/a.key --peer-trusted-ca-file=DIR/ca.crt",
    );

    wait_for_log(&server, &format!("clients at http://{} need no certificate", server.address()));
    wait_for_log(&server, "peers at http://127.0.0.1:0 need no certificate");
}
