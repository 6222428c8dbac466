# One Nomad agent that is both server and client, and contacts nothing but Solder.
disable_update_check = true

# Only this level logs each registration.
log_level = "trace"

advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}

consul {
  address = "127.0.0.1:2379"
}

server {
  enabled          = true
  bootstrap_expect = 1
}

client {
  enabled           = true
  network_interface = "lo"
  cpu_total_compute = 1000

  # A full disk must not make Nomad delete the job's files.
  gc_disk_usage_threshold = 100

  options = {
    "driver.allowlist"      = "raw_exec"
    "fingerprint.allowlist" = "arch,consul,cpu,host,memory,network,nomad,signal,storage"
  }
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}
