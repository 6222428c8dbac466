//! `Client::services` of the crate `solder-client`, and the example `service_discovery`.

use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};

use smol::block_on;
use solder_base::signal::within;
use solder_client::{Client, Error, Service, ServiceInstance};
use tempfile::TempDir;
use test_support::fault::Network;
use test_support::{Cli, Cluster, Process, Server, require, wait};

use crate::api::rust_client::examples::{is_example_process, spawn_example};
use crate::cluster::joining::fixture::loopback::{EMPTY_CONFIG, form_cluster};

mod example {
    include!("../../examples/service_discovery.rs");

    pub(super) fn start() {
        main().unwrap();
    }
}

fn connect(address: SocketAddr) -> Client {
    block_on(Client::connect(address.to_string())).unwrap()
}

fn start_board() -> (Server, Client) {
    require::solder();
    let server = Server::new().args("--name=hall").started();
    let client = connect(server.address());
    (server, client)
}

#[track_caller]
fn resolve(client: &Client, name: &str) -> Vec<ServiceInstance> {
    block_on(client.services().resolve(name)).unwrap()
}

fn ports(client: &Client, name: &str) -> Vec<u16> {
    resolve(client, name).iter().map(|instance| instance.port).collect()
}

/// Returns the keys of a service's instances, one per line.
fn instance_keys(cli: &Cli, name: &str) -> String {
    cli.retry(format!("get --prefix --keys-only services/{name}/")).trim().to_owned()
}

/// Starts the example, and returns the address that it has registered.
fn start_greeter(board: SocketAddr) -> (Process, SocketAddr) {
    let prefix = "a greeter listens at ";
    let process = spawn_example(&board.to_string());

    let output =
        process.wait_for_stdout(|output| output.contains(prefix) && output.ends_with('\n'));
    let (_, address) = output.split_once(prefix).unwrap();
    (process, address.trim().parse().unwrap())
}

#[test]
fn an_instance_exists_exactly_as_long_as_its_registration() {
    let (_server, client) = start_board();
    assert_eq!(resolve(&client, "web"), []);

    let first = block_on(client.services().register("web", 8080)).unwrap();
    let second = block_on(client.services().register("Web", 8081)).unwrap();
    assert_eq!(ports(&client, "WEB"), [8080, 8081]);

    block_on(first.unregister()).unwrap();
    assert_eq!(ports(&client, "web"), [8081]);

    drop(second);
    wait::until("the instance is removed", || ports(&client, "web").is_empty());
}

#[test]
fn the_end_of_a_registration_leaves_its_successor() {
    let (_server, client) = start_board();
    let register = |version| {
        block_on(client.services().register_with(Service::new("web", 8080).tag(version))).unwrap()
    };
    let old = register("v1");
    let new = register("v2");

    block_on(old.unregister()).unwrap();

    // The successor would register again only with its next heartbeat.
    assert_eq!(ports(&client, "web"), [8080]);
    wait::until("the instance has its new tag", || resolve(&client, "web")[0].tags == ["v2"]);
    block_on(new.unregister()).unwrap();
    assert_eq!(resolve(&client, "web"), []);
}

#[test]
fn a_follower_reports_each_different_set_of_instances() {
    let (server, client) = start_board();
    let mut web = client.services().follow("Web");
    let mut next_ports = || {
        let instances = block_on(within(wait::TIMEOUT, web.next())).unwrap().unwrap();
        Vec::from_iter(instances.iter().map(|instance| instance.port))
    };
    assert!(next_ports().is_empty());

    let first = block_on(client.services().register("web", 8080)).unwrap();
    assert_eq!(next_ports(), [8080]);
    let _second = block_on(client.services().register("web", 8081)).unwrap();
    assert_eq!(next_ports(), [8080, 8081]);
    drop(first);
    assert_eq!(next_ports(), [8081]);
    server.cli().ok("service drain web --id web-8081");
    assert!(next_ports().is_empty());

    assert!(matches!(block_on(client.services().follow("a b").next()), Err(Error::Invalid(_))));
}

#[test]
fn registers_options_and_resolves_only_usable_instances() {
    let (server, client) = start_board();
    let service = Service::new("dns", 53).udp().id("a b/c").address("192.0.2.7").weight(3);
    let service = service.tag("x=1,y").meta("zone", "a,b");
    let _registration = block_on(client.services().register_with(service)).unwrap();

    let [instance] = &resolve(&client, "dns")[..] else { panic!("expected one instance") };
    assert_eq!(instance.address(), "192.0.2.7:53");
    assert_eq!((&*instance.board, &*instance.id), ("hall", "a b/c"));
    assert_eq!((instance.udp, instance.weight), (true, 3));
    assert_eq!(instance.tags, ["x=1,y"]);
    assert_eq!(instance.meta["zone"], "a,b");

    server.cli().ok("service drain dns");
    wait::until("the drained instance is left out", || resolve(&client, "dns").is_empty());
}

#[test]
fn rejects_an_invalid_service_and_keeps_a_permanent_one() {
    let (server, client) = start_board();
    server.cli().ok("service add web --port 80 --check off");

    for service in [
        Service::new("", 80),
        Service::new("web/pass", 80),
        Service::new("board", 80),
        Service::new("web", 0),
        Service::new("web", 81).address("0.0.0.0"),
        Service::new("web", 81).id("web"),
    ] {
        let result = block_on(client.services().register_with(service.clone()));
        assert!(matches!(result, Err(Error::Invalid(_))), "{service:?}: {result:?}");
    }
    assert_eq!(ports(&client, "web"), [80]);
}

#[test]
#[ignore = "slow"]
fn a_token_needs_only_the_prefix_of_its_service() {
    let (server, _) = start_board();
    let (token, ca) = (server.path("token"), server.path("ca.crt"));
    let files = format!("--token-file {} --ca-file {}", token.display(), ca.display());
    server.cli().ok(format!("access new app --prefix services/web/ {files}"));
    let builder = Client::builder().token_file(token).ca_file(ca);
    let client = block_on(builder.connect(server.address().to_string())).unwrap();

    let registration = block_on(client.services().register("web", 8080)).unwrap();
    assert_eq!(ports(&client, "web"), [8080]);
    block_on(registration.unregister()).unwrap();

    assert!(block_on(client.services().register("db", 5432)).unwrap_err().is_denied());
    assert!(block_on(client.services().resolve("db")).unwrap_err().is_denied());
}

#[test]
#[ignore = "slow"]
fn registers_again_after_a_restart_and_after_a_removal() {
    let (mut server, client) = start_board();
    let _registration = block_on(client.services().register("web", 8080)).unwrap();
    let has_instance =
        |server: &Server| server.cli().run("service pass web --id web-8080").is_success();

    let revision = server.client().put(b"filler", b"").unwrap();
    server.cli().ok(format!("compaction {revision}"));
    server.kill();
    server.start();
    wait::until("the board has the instance again", || has_instance(&server));

    server.cli().ok("service remove web --id web-8080");
    wait::until("the board has the instance again", || has_instance(&server));
    wait::until("the instance is published", || ports(&client, "web") == [8080]);
}

#[test]
#[ignore = "slow"]
fn moves_to_another_board_while_its_own_board_is_down() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(0);
    let client = connect(cluster.address(0));
    let registration = block_on(client.services().register("web", 8080)).unwrap();
    let boards = || Vec::from_iter(resolve(&client, "web").into_iter().map(|it| it.board));
    assert_eq!(boards(), ["m0"]);

    cluster.kill(0);
    wait::until("another board has the instance", || boards().iter().any(|board| board != "m0"));

    cluster.spawn(0);
    let cli = cluster.cli(1);
    wait::until("the instance is back", || {
        instance_keys(&cli, "web") == "services/web/m0/web-8080"
    });

    block_on(registration.unregister()).unwrap();
    assert_eq!(instance_keys(&cli, "web"), "");
}

#[test]
#[ignore = "slow"]
fn moves_to_another_board_over_https_with_a_limited_token() {
    require::solder();
    let mut cluster = form_cluster(3, EMPTY_CONFIG);
    cluster.move_leader_to(0);
    let dir = TempDir::new().unwrap();
    let cli = cluster.cli(0).current_dir(&dir);
    cli.ok("access new app --prefix services/web/ --token-file token --ca-file ca.crt");
    let builder =
        Client::builder().token_file(dir.path().join("token")).ca_file(dir.path().join("ca.crt"));
    let addresses = [0, 1, 2].map(|index| cluster.address(index).to_string());
    let client = block_on(builder.connect(addresses)).unwrap();
    let _registration = block_on(client.services().register("web", 8080)).unwrap();
    let boards = || Vec::from_iter(resolve(&client, "web").into_iter().map(|it| it.board));
    assert_eq!(boards(), ["m0"]);

    cluster.kill(0);

    wait::until("another board has the instance", || boards().iter().any(|board| board != "m0"));
}

#[test]
#[ignore = "slow"]
fn the_example_registers_the_port_that_it_listens_on() {
    if is_example_process() {
        return example::start();
    }
    let (server, _) = start_board();
    let (_process, address) = start_greeter(server.address());

    let mut greeting = String::new();
    let mut stream = TcpStream::connect(("127.0.0.1", address.port())).unwrap();
    stream.read_to_string(&mut greeting).unwrap();

    assert_eq!(greeting, "hello\n");
    assert_eq!(server.cli().ok("service resolve greeter"), format!("{address}\n"));
}

/// The program is a process, because the client's background thread is in the network of the test
/// that has started it.
#[test]
#[ignore = "needs root"]
fn a_program_on_another_machine_keeps_its_address_when_its_board_is_cut_off() {
    if is_example_process() {
        return example::start();
    }
    require::solder();
    let cluster = Cluster::in_namespaces(3).bootstrap();
    let (_process, address) = start_greeter(cluster.address(0));
    assert_eq!(address.ip(), Network::HUB_ADDRESS);

    // The program can still reach the board, whose heartbeats therefore succeed.
    cluster.net().cut_both(0, 1);
    cluster.net().cut_both(0, 2);

    let cli = cluster.cli(1);
    wait::until("another board has the instance", || {
        let keys = instance_keys(&cli, "greeter");
        !keys.is_empty() && !keys.contains("/n1/")
    });
    assert_eq!(cli.ok("service resolve greeter"), format!("{address}\n"));
}
