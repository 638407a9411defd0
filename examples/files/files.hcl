# Redis with a configuration that travels with the app. Before the first apply:
#   ganglion secret generate cache-password
app "cache" {
  port "redis" {}
  secret "cache-password" {}
  file "redis.conf" {
    content = <<-END
      port ${port.redis}
      requirepass "${secret.cache-password.value}"
    END
  }
  run {
    command = ["redis-server", "${files.dir}/redis.conf"]
  }
}
