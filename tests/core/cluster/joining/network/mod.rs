//! How boards and services find each other on a LAN: changing addresses, several interfaces, IPv6,
//! mDNS and DNS.

mod address_changes;
mod cut_off_learners;
mod dns;
mod interfaces;
mod late_address;
mod mdns_discovery;
mod mdns_members;
mod mdns_services;
mod service_health;
mod silent_dns;
mod slow_catch_up;
mod stale_urls;
