# The processes of a unit have grown beyond 2 GiB.
sense "nginx-memory" {
  command = ["/bin/sh", "-c", "ps -e -o unit:256=,rss= | awk '$1 == \"nginx.service\" { kb += $2 } END { printf \"%.0f\", kb * 1024 }'"]
}

reflex "unit-memory" {
  scope    = "sense:nginx-memory"
  when     = "sense.value > 2GiB"
  act      = [restart("unit:nginx.service"), emit("unit-memory", "critical")]
  cooldown = "1m"
  limit    = "6/1h"
}
