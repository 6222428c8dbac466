//! Reads the service catalog of a board through each of its interfaces, and converts the responses
//! to a [`View`]: a map from each instance's port to whether it is healthy.
//!
//! The catalog lists the instances of named services, and their health. The random test in the
//! parent module gives each instance a unique port and the tag `v1.2`, and compares every view with
//! its model. `SERVICES` has the service names that it uses.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::Srv;
use serde_json::Value;
use test_support::http::{Connection, Request};
use test_support::wait::TIMEOUT;

use super::model::View;
use super::{SERVICES, TestResult};

/// The addresses of one board.
pub(super) struct CatalogClient {
    pub(super) http: SocketAddr,
    pub(super) dns: SocketAddr,
}

impl CatalogClient {
    /// Returns the body of a successful response.
    pub(super) fn send(&self, request: &Request<'_>) -> TestResult<Vec<u8>> {
        let response = Connection::open(self.http)?.call(request)?;
        if response.status >= 300 {
            return Err(format!("{}: {} {}", request.path, response.status, response.text()).into());
        }
        Ok(response.body)
    }

    pub(super) fn get(&self, path: &str) -> TestResult<Value> {
        Ok(serde_json::from_slice(&self.send(&Request::get(path))?)?)
    }

    /// Fails if any interface differs from `all`, or from the part of it that the interface lists.
    /// `local` is the part with the board's own instances.
    pub(super) fn check_views(&self, all: &View, local: &View) -> TestResult<()> {
        let mut healthy = all.clone();
        healthy.retain(|_, is_healthy| *is_healthy);

        for (interface, actual, expected) in [
            ("/services", self.services_view()?, all),
            ("Prometheus", self.prometheus_view()?, all),
            ("Consul", self.consul_view()?, all),
            ("status", self.status_view()?, all),
            ("DNS", self.dns_view()?, &healthy),
            ("/self", self.self_view()?, local),
        ] {
            if actual != *expected {
                return Err(format!("{interface} lists {actual:?}, not {expected:?}").into());
            }
        }
        Ok(())
    }

    /// `/services` groups the instances by service.
    pub(super) fn services_view(&self) -> TestResult<View> {
        let services = self.get("/services")?;
        Ok(items(&services).flat_map(items).map(port_and_health).collect())
    }

    /// Lists only the board's own instances.
    fn self_view(&self) -> TestResult<View> {
        Ok(items(&self.get("/self/services")?).map(port_and_health).collect())
    }

    fn prometheus_view(&self) -> TestResult<View> {
        let mut view = View::new();
        for group in items(&self.get("/prometheus/services?tag=v1.2")?) {
            let is_healthy = group["labels"]["__meta_solder_health"] == "healthy";
            view.insert(port(&group["targets"][0]), is_healthy);
        }
        Ok(view)
    }

    fn consul_view(&self) -> TestResult<View> {
        let mut view = View::new();
        for service in SERVICES {
            for entry in items(&self.get(&format!("/v1/health/service/{service}?stale"))?) {
                let is_healthy = items(&entry["Checks"]).all(|check| check["Status"] == "passing");
                view.insert(port(&entry["Service"]["Port"]), is_healthy);
            }
        }
        Ok(view)
    }

    /// Lists what `solder status` displays. The field `place` is the instance's address.
    fn status_view(&self) -> TestResult<View> {
        let overview = self.get("/page/overview")?;
        let instances = items(&overview["services"]).map(|item| &item["instance"]);
        Ok(instances
            .map(|instance| (port(&instance["place"]), instance["healthy"] == true))
            .collect())
    }

    /// DNS lists only healthy instances.
    fn dns_view(&self) -> TestResult<View> {
        let mut view = View::new();
        for service in SERVICES {
            let name = format!("_{}._tcp.solder.internal", service.replace('_', "-"));
            view.extend(srv_ports(self.dns, &name)?.into_iter().map(|port| (port, true)));
        }
        Ok(view)
    }
}

fn srv_ports(server: SocketAddr, name: &str) -> TestResult<BTreeSet<u16>> {
    let mut query = MessageBuilder::new_vec().question();
    query.push((Name::vec_from_str(name)?, Rtype::SRV))?;
    let query = query.finish();

    // TCP, because a UDP response may be truncated. Each message is preceded by its length.
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[&u16::try_from(query.len())?.to_be_bytes()[..], &query].concat())?;

    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut response)?;

    let response = Message::from_octets(response)?;
    let mut ports = BTreeSet::new();
    for record in response.answer()?.limit_to::<Srv<_>>() {
        ports.insert(record?.data().port());
    }
    Ok(ports)
}

/// The elements of an array, or the values of an object.
pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    let fields = value.as_object().into_iter().flat_map(|object| object.values());
    value.as_array().into_iter().flatten().chain(fields)
}

fn port_and_health(instance: &Value) -> (u16, bool) {
    (port(&instance["port"]), instance["healthy"] == true)
}

/// Reads a port from a number, or from an address such as `10.77.0.1:9001`.
fn port(value: &Value) -> u16 {
    match value.as_str() {
        Some(address) => address.parse::<SocketAddr>().unwrap().port(),
        None => serde_json::from_value(value.clone()).unwrap(),
    }
}
