//! The ports of private servers.

use std::{
    collections::HashSet,
    net::{Ipv4Addr, TcpListener},
};

use goqueue_conformance::server::free_port;

#[test]
fn every_port_is_free_and_new() {
    let ports: HashSet<u16> = (0..50).map(|_| free_port()).collect();
    assert_eq!(ports.len(), 50);
    for port in ports {
        assert!(port < 55_000);
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    }
}
