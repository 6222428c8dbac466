//! Which certificates the members of a cluster accept from each other.
//!
//! In flags, `DIR` is the test's directory. It has a certificate authority (CA) in `ca.crt`, and
//! each other certificate in `NAME.crt` and `NAME.key`.

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, SanType};
use test_support::Cluster;

use super::pki::{Pki, ca_params, leaf_params};

// What a member logs when its peers reject its certificate. Nothing else shows that it has tried.
const REVOKED_MESSAGE: &str = "this board's certificate is revoked";
const BAD_CERTIFICATE_ALERT: &str = "bad certificate";
const UNKNOWN_CA_ALERT: &str = "UnknownCA";

/// Creates stopped members with HTTPS peer URLs, but without certificates.
fn https_cluster(names: &[&str]) -> Cluster {
    let mut cluster = Cluster::named(names);
    cluster.use_https_peer_urls();
    cluster
}

/// Makes a certificate valid for the IP addresses of all members.
fn with_addresses(mut params: CertificateParams, cluster: &Cluster) -> CertificateParams {
    for address in cluster.addresses() {
        params.subject_alt_names.push(SanType::IpAddress(address.ip()));
    }
    params
}

fn start_member(cluster: &mut Cluster, member: usize, pki: &Pki, certificate: &str) {
    start_member_with_flags(cluster, member, pki, certificate, "");
}

fn start_member_with_flags(
    cluster: &mut Cluster,
    member: usize,
    pki: &Pki,
    certificate: &str,
    extra_flags: &str,
) {
    let flags = pki.flags(&format!(
        "--peer-cert-file=DIR/{certificate}.crt --peer-key-file=DIR/{certificate}.key \
         --peer-trusted-ca-file=DIR/ca.crt {extra_flags}"
    ));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    cluster.spawn_with_members(member, &cluster.all(), &flags);
}

/// Checks that a write to the first member reaches the second.
fn assert_replicates(cluster: &Cluster) {
    cluster.put(0, "lamp", "on");
    assert_eq!(cluster.value(1, "lamp").as_deref(), Some("on"));
}

/// A member publishes its name in the member list only after it has reached the cluster.
#[track_caller]
fn assert_never_joined(cluster: &Cluster, name: &str) {
    assert!(!cluster.member_ids(0).contains_key(name), "{name} has published its name");
}

#[test]
#[ignore = "slow"]
fn members_with_auto_tls_reconnect_after_a_restart() {
    let mut cluster = https_cluster(&["a", "b"]);
    for member in cluster.all() {
        cluster.spawn_with_members(member, &cluster.all(), &["--peer-auto-tls"]);
    }
    assert_replicates(&cluster);

    cluster.kill(1);
    cluster.spawn(1);
    assert_replicates(&cluster);
}

#[test]
fn members_dial_with_a_separate_client_certificate() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = Pki::with_certificates(&["client"]);
    // This certificate is invalid for dialing, so the members connect only if they use `client`.
    let mut server_only = with_addresses(leaf_params("server"), &cluster);
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    pki.issue("server", server_only);

    let flags = "--peer-client-cert-file=DIR/client.crt --peer-client-key-file=DIR/client.key";
    for member in cluster.all() {
        start_member_with_flags(&mut cluster, member, &pki, "server", flags);
    }
    assert_replicates(&cluster);
}

#[test]
fn members_can_share_one_self_signed_certificate() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = Pki::new();
    // This replaces `ca.crt`, which is then both the trusted file and each member's certificate.
    pki.self_sign("ca", with_addresses(ca_params("shared"), &cluster));

    for member in cluster.all() {
        start_member(&mut cluster, member, &pki, "ca");
    }
    assert_replicates(&cluster);
}

/// Starts members a and b with the flag `rule`, and checks that it keeps c out of the cluster.
/// `message` is what c logs when it is rejected.
fn assert_excludes_third_member(rule: &str, message: &str) {
    let names = ["a", "b", "c"];
    let mut cluster = https_cluster(&names);
    let pki = Pki::new();
    // This revokes the certificate of c, but matters only if `rule` names the file.
    pki.write("crl", pki.revocation_list(&["c"]).der());
    for name in names {
        pki.issue(name, with_addresses(leaf_params(name), &cluster));
    }

    start_member_with_flags(&mut cluster, 0, &pki, "a", rule);
    start_member_with_flags(&mut cluster, 1, &pki, "b", rule);
    assert_replicates(&cluster);

    start_member(&mut cluster, 2, &pki, "c");
    cluster.wait_for_log(2, message);
    assert_never_joined(&cluster, "c");
}

#[test]
#[ignore = "slow"]
fn a_revoked_member_is_excluded() {
    assert_excludes_third_member("--peer-crl-file=DIR/crl", REVOKED_MESSAGE);
}

#[test]
#[ignore = "slow"]
fn a_revocation_disconnects_a_member() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = Pki::new();
    pki.write("crl", pki.revocation_list(&[]).der());
    for name in ["a", "b"] {
        pki.issue(name, with_addresses(leaf_params(name), &cluster));
    }
    start_member_with_flags(&mut cluster, 0, &pki, "a", "--peer-crl-file=DIR/crl");
    start_member(&mut cluster, 1, &pki, "b");
    assert_replicates(&cluster);

    pki.write("crl", pki.revocation_list(&["b"]).der());

    cluster.wait_for_log(1, REVOKED_MESSAGE);
}

#[test]
#[ignore = "slow"]
fn a_member_with_another_common_name_is_excluded() {
    assert_excludes_third_member("--peer-cert-allowed-cn=a,b", BAD_CERTIFICATE_ALERT);
}

#[test]
#[ignore = "slow"]
fn a_member_with_another_host_name_is_excluded() {
    // `leaf_params` uses a member's name both as the common name and as a DNS name.
    assert_excludes_third_member("--peer-cert-allowed-hostname=a,b", BAD_CERTIFICATE_ALERT);
}

/// Creates two certificates. `ca.crt` has the common name `listed`, and states that it is not a CA.
/// It has signed `signed.crt` anyway. A certificate is *listed* if it is in the trusted file. Here
/// that file is `ca.crt`, which members can also use as their own certificate.
fn pki_without_ca(cluster: &Cluster) -> Pki {
    let mut listed = with_addresses(leaf_params("listed"), cluster);
    listed.is_ca = IsCa::ExplicitNoCa;

    let pki = Pki::new();
    let signer = pki.self_sign("ca", listed);
    pki.sign_with(&signer, "signed", with_addresses(leaf_params("signed"), cluster));
    pki
}

/// A member could evade the list of allowed names by signing itself a certificate with another
/// name. So with such a restriction, only real CAs may sign. `a` and `b` use the listed certificate
/// itself, and are accepted. `c` has an allowed name, but its signer is not a CA.
#[test]
#[ignore = "slow"]
fn a_listed_member_cannot_sign_for_an_allowed_name() {
    let mut cluster = https_cluster(&["a", "b", "c"]);
    let pki = pki_without_ca(&cluster);
    for member in [0, 1] {
        start_member_with_flags(
            &mut cluster,
            member,
            &pki,
            "ca",
            "--peer-cert-allowed-cn=listed,signed",
        );
    }
    assert_replicates(&cluster);

    start_member(&mut cluster, 2, &pki, "signed");
    cluster.wait_for_log(2, UNKNOWN_CA_ALERT);
    assert_never_joined(&cluster, "c");
}

/// The same certificates as in the previous test are accepted if no flag restricts which peers may
/// connect. A member then gains nothing by signing. Older versions let every listed certificate
/// sign, so rejecting these could split a cluster during an upgrade.
#[test]
fn without_rules_any_listed_certificate_signs_for_members() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = pki_without_ca(&cluster);
    for member in cluster.all() {
        start_member(&mut cluster, member, &pki, "signed");
    }
    assert_replicates(&cluster);
}
