# Converted from a Compose file. The comments above an app say what is left to do.
# These differences hold for all apps:
# - A copy runs a program of its host. Paths and users are those of the host; without run.user,
#   the user is unprivileged.
# - A copy runs on any host of the mesh and uses its network, so others can reach all its ports.
# - A copy that exits is restarted, unless its app has once = true.
# - A volume begins empty, and belongs to one copy.
# - after waits until the other apps are ready, for at most after_timeout (1m).

# the HCL holds values from web.env: look for secrets before you share it
# line 63: networks is left out: a copy uses the network of its host

# line 10: image "postgres:17" is left out: ganglion runs no images. Install the program on the
#   hosts, or ship it with run.artifact
# line 11: command has only arguments: replace CHANGE-ME by the program
# line 12: the group "999" is left out: a copy has the groups of its user
# line 16: the bind mount of "./init.sql" is left out: put the files at
#   "/docker-entrypoint-initdb.d/init.sql" on the hosts, or ship them with run.artifact
app "db" {
  run {
    command = ["CHANGE-ME", "-c", "max_connections=200"]
    env = {
      TZ = "Europe/Berlin"
    }
    user = "999"
  }
  port "port-5432" {
    static = 5432
  }
  volume "db-data" {
    path = "/var/lib/postgresql/data"
  }
  check "exec" {
    command  = ["/bin/sh", "-c", "pg_isready -U $${POSTGRES_USER}"]
    every    = "10s"
    timeout  = "30s"
    failures = 5
    live     = false
  }
  stop {
    signal = "SIGINT"
    grace  = "1m30s"
  }
}

# line 24: only the image has the command: replace CHANGE-ME by the program and its arguments, so
#   that it stays in the foreground
# line 25: image "redis:7" is left out: ganglion runs no images. Install the program on the hosts,
#   or ship it with run.artifact
# line 45: port 6379 is added as TCP, because app shop-web connects to it
app "cache" {
  run {
    command = ["CHANGE-ME"]
  }
  port "port-6379" {
    static = 6379
  }
}

# line 28: build is left out: ganglion runs no images. Build the program yourself, and ship its
#   directory with run.artifact
app "migrate" {
  once  = true
  after = ["db"]
  run {
    command = ["/opt/shop/migrate", "up", "--db=postgres://shop@${app.db.port-5432}/shop"]
  }
}

# line 33: service "Shop_Web" is renamed: a name has only a-z, 0-9 and '-'
# line 35: build is left out: ganglion runs no images. Build the program yourself, and ship its
#   directory with run.artifact
# line 39: variable API_TOKEN is left out: API_TOKEN looks like a secret; --secrets prints it
# line 44: variable DB_PASSWORD is left out: DB_PASSWORD looks like a secret; --secrets prints it
# line 47: host port 8080 is left out: no port is translated. To keep it, make the program listen
#   there, and write static = 8080 and service = 3000
# line 47: the host address "127.0.0.1" is left out: make the program listen only there, or the port
#   is open on all addresses
# line 47: each copy needs a host of its own for port 3000. To share a host, make the program listen
#   on ${port.port-3000} and replace static by service
# line 48: each copy needs a host of its own for port 9100. To share a host, make the program listen
#   on ${port.metrics} and replace static by service
# line 51: cap_add is left out: a copy has the rights of its user; set run.user if it needs more
# line 55: cpus is also a reservation: a copy runs only on a host that has so much free
# line 55: memory is also a reservation: a copy runs only on a host that has so much free
# line 56: deploy.update_config.delay is left out: update.healthy_for is the pause between two
#   copies
# line 58: constraint "node.role == manager" is left out: give the hosts a label in agent.hcl, and
#   write place { require = ["LABEL == 'VALUE'"] }
app "shop-web" {
  count = 3
  after = ["migrate"]
  run {
    command = ["/opt/shop/shop", "--greeting", "good day"]
    env = {
      CACHE   = "redis://${app.cache.port-6379}/0"
      DB_HOST = "${app.db.port-5432.host}"
      DB_PORT = "${app.db.port-5432.port}"
      MODE    = "prod"
      TZ      = "Europe/Berlin"
    }
    dir = "/opt/shop"
  }
  port "metrics" {
    static = 9100
  }
  port "port-3000" {
    static = 3000
  }
  resources {
    cpu    = 0.5
    memory = "512MiB"
  }
  place {
    require = ["zone != 'c'"]
    spread  = "zone"
  }
  update {
    parallel    = 2
    healthy_for = "20s"
    on_failure  = "hold"
  }
}
