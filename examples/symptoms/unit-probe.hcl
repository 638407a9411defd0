# A unit is active, but does not answer.
sense "nginx-answers" {
  command = ["/usr/bin/curl", "--fail", "--silent", "--output", "/dev/null", "http://127.0.0.1:8080/"]
  timeout = "5s"
}

reflex "unit-probe" {
  scope        = "unit:nginx.service"
  when         = "unit.state == 'active' && !sense.nginx-answers.ok"
  for          = "15s"
  act          = [restart(), emit("unit-probe", "critical")]
  local_repair = true
}
