//! Certificates as people make them with `openssl`. They either work as they do in etcd, or
//! `check-config` explains the fix.

use solder_base::tls::{Subject, read_certificates};
use test_support::{Cli, assert_contains, require};

use super::pki::Pki;

const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521";
const BY_CA: &str = "-CA ca.crt -CAkey ca.key";
const NO_CA: &str = "-addext basicConstraints=CA:FALSE";

/// Writes `NAME.crt` and `NAME.key`. By default, the certificate is self-signed and has CA:TRUE.
fn create(pki: &Pki, name: &str, options: &str) {
    require::programs(&["openssl"]);
    let command = format!("req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt");
    Cli::new().program("openssl").current_dir(pki.dir()).ok(format!("{command} {options}"));
}

#[test]
#[ignore = "needs openssl"]
fn a_client_trusts_a_self_signed_server_only_by_its_certificate_and_name() {
    let pki = Pki::new();
    for name in ["server", "other"] {
        create(&pki, name, &format!("{P256} -addext subjectAltName=IP:127.0.0.1"));
    }
    let server = pki.start_server(
        "--cert-file=DIR/server.crt --key-file=DIR/server.key --trusted-ca-file=DIR/other.crt",
    );
    let put = |host: &str, trusted: &str| {
        let url = format!("https://{host}:{}", server.address().port());
        let cli = Cli::new().endpoint(url).current_dir(pki.dir());
        cli.run(format!("--cacert={trusted} --cert=other.crt --key=other.key put a b"))
    };

    assert_eq!(put("127.0.0.1", "server.crt").stdout, "OK\n");
    assert_contains(&put("localhost", "server.crt").stderr, "is for another name");
    assert_contains(&put("127.0.0.1", "other.crt").stderr, "is not in the file of trusted CAs");
}

#[test]
#[ignore = "needs openssl"]
fn finds_the_common_name_in_any_position_and_string_type() {
    let pki = Pki::new();

    for (subject, string_type) in [
        ("/O=a+CN=Zoë", "utf8only"),
        ("/CN=first/O=a/OU=b+CN=Zoë+L=a-longer-place", "utf8only"),
        // T61String and BMPString.
        ("/CN=Zoë", "MASK:0x4"),
        ("/CN=Zoë", "MASK:0x800"),
    ] {
        pki.write("config", format!("[req]\nstring_mask={string_type}\ndistinguished_name=n\n[n]"));
        create(&pki, "client", &format!("{P256} -config config -utf8 -subj {subject}"));

        let chain = read_certificates(&pki.path("client.crt")).unwrap();
        let name = Subject::parse(&chain[0]).map(|subject| subject.common_name);
        assert_eq!(name.as_deref(), Some("Zoë"), "{subject} {string_type}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn check_config_names_the_fix_for_a_certificate_that_rustls_rejects() {
    let pki = Pki::new();
    let cli = Cli::new().current_dir(pki.dir());
    let any_purpose = "-addext extendedKeyUsage=anyExtendedKeyUsage";
    create(&pki, "p521", P521);
    create(&pki, "sha512", &format!("{P256} -sha512"));

    // The options of the certificate, the CA file, whether the server can start, and the fix.
    let cases = [
        (format!("{P256} {BY_CA} {NO_CA}"), "ca", true, None),
        (format!("{P256} -sha512"), "ca", true, None),
        (format!("{P256} {BY_CA}"), "board", true, None),
        (format!("{P256} {BY_CA}"), "ca", true, Some("basicConstraints=CA:FALSE")),
        (format!("{P256} {BY_CA} {NO_CA} -sha512"), "ca", true, Some("-sha256")),
        (format!("{P256} {BY_CA} {NO_CA} {any_purpose}"), "ca", true, Some("clientAuth")),
        (P256.to_owned(), "p521", true, Some("Replace the key")),
        (P256.to_owned(), "sha512", true, Some("-sha256")),
        (P521.to_owned(), "ca", false, Some("Replace the key")),
        ("-newkey rsa:1024".to_owned(), "ca", false, Some("Replace the key")),
    ];
    for (options, ca, can_start, fix) in cases {
        create(&pki, "board", &options);

        for side in ["", "peer-"] {
            let output = cli.run(format!(
                "check-config --{side}cert-file=board.crt --{side}key-file=board.key \
                 --{side}trusted-ca-file={ca}.crt"
            ));
            assert_eq!(output.is_success(), can_start, "{options}: {}", output.stderr);

            let text = output.stdout + &output.stderr;
            match fix {
                Some(fix) => assert_contains(&text, fix),
                None => assert!(!text.contains("Solder rejects"), "{options}: {text}"),
            }
        }
    }
}
