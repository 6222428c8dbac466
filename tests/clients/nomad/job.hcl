variable "tag" {
  type = string
}

# The script check fails while this file exists.
variable "broken" {
  type = string
}

job "shop" {
  update {
    min_healthy_time = "1s"
  }

  group "shop" {
    network {
      port "http" {}
    }

    # A service without a port has no address.
    service {
      name = "worker"
    }

    task "web" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}"]
      }

      # Nomad compares all these fields with those that Solder returns.
      service {
        name                = "web"
        port                = "http"
        tags                = [var.tag]
        enable_tag_override = true

        meta {
          room = "hall"
        }

        tagged_addresses {
          wan = "127.0.0.2"
        }

        weights {
          passing = 5
          warning = 2
        }

        # The server redirects to /local/.
        check {
          name                   = "page"
          type                   = "http"
          path                   = "/local?${var.tag}"
          interval               = "1s"
          timeout                = "10s"
          success_before_passing = 2
        }

        check {
          name     = "port"
          type     = "tcp"
          interval = "1s"
          timeout  = "10s"
        }

        check {
          name     = "file"
          type     = "script"
          command  = "/bin/sh"
          args     = ["-c", "[ ! -e ${var.broken} ] || exit 2"]
          interval = "1s"
          timeout  = "10s"
        }
      }
    }
  }
}
