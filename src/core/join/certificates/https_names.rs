//! Chooses the names and addresses for a board's HTTPS certificate.
//!
//! Every version signs at most `NAMES_MAX` names, and limits a request and a certificate between
//! two boards to 1 KiB each. A board that has more names leaves out the least useful names.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use solder_datadir::board::distinct;
use solder_peer::HttpsCertRequest;

/// The loopback names, which every certificate includes.
const LOOPBACK_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// What remains of a frame for the names in a request, next to the key and the time.
const REQUEST_NAME_BYTES_MAX: usize = 900;

/// What remains of a frame for the names in a certificate, next to the other fields.
const CERTIFICATE_NAME_BYTES_MAX: usize = 500;

/// Both encodings put up to two bytes before a name of this length.
const NAME_HEADER_BYTES: usize = 2;

/// Returns the valid names, the most useful first. `addresses` must be in that order too.
pub(super) fn by_usefulness(host: &str, member: &str, addresses: &[IpAddr]) -> Vec<String> {
    let mut addresses = addresses.iter().map(IpAddr::to_string);

    let mut names = Vec::from(short_names(host));
    if let Some(best_address) = addresses.next() {
        names.push(best_address);
    }
    names.extend(LOOPBACK_NAMES.map(str::to_owned));
    names.push(host.to_ascii_lowercase());
    names.extend(short_names(member));
    names.extend(addresses);

    let valid = names.into_iter().filter(|name| ServerName::try_from(name.as_str()).is_ok());
    let mut names = distinct(valid);
    names.truncate(HttpsCertRequest::NAMES_MAX);
    names
}

/// Returns `pi` and `pi.local` for `Pi.example.org`.
fn short_names(name: &str) -> [String; 2] {
    let label = name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let mdns_name = format!("{label}.local");
    [label, mdns_name]
}

/// Keeps the names for which another board can receive the request and return the certificate.
pub(super) fn fit_into_frame(names: Vec<String>) -> Vec<String> {
    let mut request_bytes = 0;
    // The first name is also the certificate's subject.
    let mut certificate_bytes = names.first().map_or(0, String::len);

    let mut kept = Vec::new();
    for name in names {
        let in_request = NAME_HEADER_BYTES + name.len();
        let in_certificate = NAME_HEADER_BYTES + bytes_in_certificate(&name);

        let fits_request = request_bytes + in_request <= REQUEST_NAME_BYTES_MAX;
        let fits_certificate = certificate_bytes + in_certificate <= CERTIFICATE_NAME_BYTES_MAX;
        if fits_request && fits_certificate {
            request_bytes += in_request;
            certificate_bytes += in_certificate;
            kept.push(name);
        }
    }
    kept
}

/// A certificate stores addresses in binary, and host names as text.
fn bytes_in_certificate(name: &str) -> usize {
    match name.parse() {
        Ok(IpAddr::V4(address)) => address.octets().len(),
        Ok(IpAddr::V6(address)) => address.octets().len(),
        Err(_) => name.len(),
    }
}

#[cfg(test)]
mod tests {
    use solder_peer::{Frame, HttpsIdentity, TlsIdentity};

    use super::*;

    /// The limit of the member that signs.
    const FRAME_BYTES_MAX: u32 = 1024;

    /// Dates after 2049 have a longer encoding.
    const NOW_S: u64 = 3_000_000_000;

    #[test]
    fn any_member_can_sign_the_chosen_names() {
        let dir = tempfile::TempDir::new().unwrap();
        let mut voter = TlsIdentity::open_or_create(dir.path()).unwrap();
        voter.found_cluster().unwrap();
        let https = HttpsIdentity::open(dir.path()).unwrap();

        for prefix in ["192.168.100.", "fd00::", "fd00:1111:2222:3333:4444:5555:6666:7"] {
            let addresses: Vec<IpAddr> =
                (100..200).map(|n| format!("{prefix}{n}").parse().unwrap()).collect();
            for length in 1..=60 {
                let host = format!("{}.lan", "h".repeat(length));
                let names = fit_into_frame(by_usefulness(&host, &"m".repeat(length), &addresses));

                let essential =
                    [host, addresses[0].to_string(), addresses[1].to_string(), "localhost".into()];
                for needed in essential {
                    assert!(names.contains(&needed), "{needed} is not in {names:?}");
                }

                let request = https.request(names, NOW_S);
                let certificate = voter.issue_https_certificate(&request).unwrap();
                for frame in [Frame::CertifyListener(request), Frame::Certificate(certificate)] {
                    frame.encode(&mut Vec::new(), FRAME_BYTES_MAX).unwrap();
                }
            }
        }
    }
}
