# systemd has given a unit up.
reflex "failed-unit" {
  scope        = "unit:nginx.service"
  when         = "unit.state == 'failed'"
  act          = [restart(), emit("failed-unit", "critical")]
  local_repair = true
}
