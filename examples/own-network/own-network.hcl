# Two images, each copy with a network of its own. Every host answers at port
# 8080. Only the mesh reaches the cache.
app "site" {
  count = 2
  run {
    image     = "nginx:1.27"
    network   = "own"
    read_only = true
    tmpfs "/run" {}
    tmpfs "/var/cache/nginx" {
      size = "64MiB"
    }
  }
  port "http" {
    static  = 80
    publish = "8080"
  }
  check "http" {}
}

app "cache" {
  run {
    image   = "redis:7"
    network = "own"
    sysctls = { "net.core.somaxconn" = "1024" }
  }
}
