# Converted from a Compose file. The comments above an app say what is left to do.
# These differences hold for all apps:
# - An app without a port or a check gets those of its image.
# - A copy runs on any host of the mesh and uses its network, so others can reach all its ports.
# - A copy that exits is restarted, unless its app has once = true.
# - A volume begins with the files that the image has at its path, and belongs to one copy.
# - after waits until the other apps are ready, for at most after_timeout (1m).

# the HCL holds values from web.env: look for secrets before you share it
# line 63: networks is left out: a copy uses the network of its host

# line 16: the bind mount of "./init.sql" is left out: copy the files into an image of your own, or
#   pass a file as a secret, at ${secret.NAME}
app "db" {
  run {
    image = "postgres:17"
    args  = ["-c", "max_connections=200"]
    env = {
      TZ = "Europe/Berlin"
    }
    user = "999:999"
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

app "cache" {
  run {
    image = "redis:7"
  }
  port "port-6379" {
    static = 6379
  }
}

# line 28: ganglion builds no images. Before apply, run: docker compose build migrate && docker save
#   shop-migrate | ganglion image push shop-migrate
app "migrate" {
  once  = true
  after = ["db"]
  run {
    image   = "shop-migrate"
    command = ["/opt/shop/migrate"]
    args    = ["up", "--db=postgres://shop@${app.db.port-5432}/shop"]
  }
}

# line 33: service "Shop_Web" is renamed: a name has only a-z, 0-9 and '-'
# line 35: ganglion builds no images. Before apply, run: docker compose build Shop_Web && docker
#   save shop-shop_web | ganglion image push shop-shop_web
# line 39: variable API_TOKEN is left out: API_TOKEN looks like a secret; --secrets prints it
# line 44: variable DB_PASSWORD is left out: DB_PASSWORD looks like a secret; --secrets prints it
# line 47: host port 8080 is left out: no port is translated, so clients use 3000. To keep it, make
#   the program listen there
# line 47: the host address "127.0.0.1" is left out: make the program listen only there, or the port
#   is open on all addresses
# line 47: each copy needs a host of its own for port 3000. To share a host, make the program listen
#   on ${port.port-3000}, and replace static by service in the HCL
# line 48: each copy needs a host of its own for port 9100. To share a host, make the program listen
#   on ${port.metrics}, and replace static by service in the HCL
# line 55: cpus is also a reservation: a copy runs only on a host that has so much free
# line 55: memory is also a reservation: a copy runs only on a host that has so much free
# line 56: deploy.update_config.delay is left out: update.healthy_for is the pause between two
#   copies
# line 58: constraint "node.role == manager" is left out: give the hosts a label in agent.hcl, and
#   write place { require = ["LABEL == 'VALUE'"] }
app "shop-web" {
  count         = 3
  after         = ["migrate"]
  after_timeout = "5m"
  run {
    image   = "shop-shop_web"
    command = ["./shop", "--greeting", "good day"]
    env = {
      CACHE   = "redis://${app.cache.port-6379}/0"
      DB_HOST = "${app.db.port-5432.host}"
      DB_PORT = "${app.db.port-5432.port}"
      MODE    = "prod"
      TZ      = "Europe/Berlin"
    }
    dir          = "/opt/shop"
    capabilities = ["NET_ADMIN"]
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
    deadline    = "7m"
    on_failure  = "hold"
  }
}
