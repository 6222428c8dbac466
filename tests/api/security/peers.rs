//! Which certificates members accept from each other.

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, SanType};
use test_support::cluster::Cluster;

use super::pki::{Pki, ca_params, params};

/// Stopped members with HTTPS peer URLs, but without certificates.
fn https_cluster(names: &[&str]) -> Cluster {
    let mut cluster = Cluster::named(names);
    cluster.use_https_peer_urls();
    cluster
}

fn with_addresses(mut params: CertificateParams, cluster: &Cluster) -> CertificateParams {
    for address in cluster.addresses() {
        params.subject_alt_names.push(SanType::IpAddress(address.ip()));
    }
    params
}

/// Starts a member with the certificate `name`.
fn launch(cluster: &mut Cluster, member: usize, pki: &Pki, name: &str, more: &str) {
    let flags = pki.flags(&format!(
        "--peer-cert-file=DIR/{name}.crt --peer-key-file=DIR/{name}.key \
         --peer-trusted-ca-file=DIR/ca.crt {more}"
    ));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    cluster.respawn_with_members(member, &cluster.all(), &flags);
}

fn assert_replicates(cluster: &Cluster) {
    cluster.put(0, "lamp", "on");
    assert_eq!(cluster.value(1, "lamp").as_deref(), Some("on"));
}

#[test]
fn members_with_auto_tls_reconnect_after_a_restart() {
    let mut cluster = https_cluster(&["a", "b"]);
    for member in cluster.all() {
        cluster.respawn_with_members(member, &cluster.all(), &["--peer-auto-tls"]);
    }
    assert_replicates(&cluster);

    cluster.kill(1);
    cluster.spawn(1);
    assert_replicates(&cluster);
}

#[test]
fn members_dial_with_a_separate_client_certificate() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = Pki::new(&["client"]);
    let mut server_only = with_addresses(params("server"), &cluster);
    server_only.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    pki.issue("server", server_only);

    let flags = "--peer-client-cert-file=DIR/client.crt --peer-client-key-file=DIR/client.key";
    for member in cluster.all() {
        launch(&mut cluster, member, &pki, "server", flags);
    }
    assert_replicates(&cluster);
}

#[test]
fn members_can_share_one_self_signed_certificate() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = Pki::new(&[]);
    pki.create("ca", with_addresses(ca_params("shared"), &cluster), None);

    for member in cluster.all() {
        launch(&mut cluster, member, &pki, "ca", "");
    }
    assert_replicates(&cluster);
}

/// Members a and b enforce `rule`, which excludes c. Member c logs `message`.
fn assert_excludes_third_member(rule: &str, message: &str) {
    let names = ["a", "b", "c"];
    let mut cluster = https_cluster(&names);
    let pki = Pki::new(&[]);
    pki.write("crl", pki.revoke(&["c"]).der());
    for name in names {
        pki.issue(name, with_addresses(params(name), &cluster));
    }

    launch(&mut cluster, 0, &pki, "a", rule);
    launch(&mut cluster, 1, &pki, "b", rule);
    assert_replicates(&cluster);

    launch(&mut cluster, 2, &pki, "c", "");
    cluster.wait_for_log(2, message);
    assert!(!cluster.member_ids(0).contains_key("c"), "c has published its name");
}

#[test]
fn a_revoked_member_is_excluded() {
    assert_excludes_third_member("--peer-crl-file=DIR/crl", "this board's certificate is revoked");
}

#[test]
fn a_member_with_another_common_name_is_excluded() {
    assert_excludes_third_member("--peer-cert-allowed-cn=a,b", "bad certificate");
}

#[test]
fn a_member_with_another_host_name_is_excluded() {
    assert_excludes_third_member("--peer-cert-allowed-hostname=a,b", "bad certificate");
}

/// The CA file holds only a member's certificate, which has signed the certificate `signed`.
fn pki_without_ca(cluster: &Cluster) -> Pki {
    let mut listed = with_addresses(params("listed"), cluster);
    listed.is_ca = IsCa::ExplicitNoCa;

    let pki = Pki::new(&[]);
    let signer = pki.create("ca", listed, None);
    pki.create("signed", with_addresses(params("signed"), cluster), Some(&signer));
    pki
}

#[test]
fn a_listed_member_cannot_sign_for_an_allowed_name() {
    let mut cluster = https_cluster(&["a", "b", "c"]);
    let pki = pki_without_ca(&cluster);
    for member in [0, 1] {
        launch(&mut cluster, member, &pki, "ca", "--peer-cert-allowed-cn=listed,signed");
    }
    assert_replicates(&cluster);

    launch(&mut cluster, 2, &pki, "signed", "");
    cluster.wait_for_log(2, "UnknownCA");
    assert!(!cluster.member_ids(0).contains_key("c"), "c has published its name");
}

#[test]
fn without_rules_any_listed_certificate_signs_for_members() {
    let mut cluster = https_cluster(&["a", "b"]);
    let pki = pki_without_ca(&cluster);
    for member in cluster.all() {
        launch(&mut cluster, member, &pki, "signed", "");
    }
    assert_replicates(&cluster);
}
