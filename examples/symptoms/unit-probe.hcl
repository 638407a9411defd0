# A unit is active, but does not answer.
sense "nginx-answers" {
  command = ["/usr/bin/curl", "--fail", "--silent", "--output", "/dev/null", "http://127.0.0.1:8080/"]
  timeout = "5s"
}

reflex "unit-probe" {
  scope    = "sense:nginx-answers"
  when     = "!sense.ok"
  for      = "15s"
  act      = [restart("unit:nginx.service"), emit("unit-probe", "critical")]
  cooldown = "1m"
  limit    = "6/1h"
}
