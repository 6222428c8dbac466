//! etcd's security settings on real servers: TLS for clients and peers, unix sockets, and JSON Web
//! Tokens.

mod clients;
mod jwt;
mod peers;
mod pki;
mod requests;
mod settings;
mod unix_sockets;
