# As RuntimeMaxSec= of systemd: restart a service when it has run for a day.
reflex "max-age" {
  scope        = "unit:game.service"
  when         = "unit.uptime_seconds > 86400"
  act          = [restart()]
  local_repair = true
}
