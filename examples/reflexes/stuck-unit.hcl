# A systemd unit has been failed or starting for two minutes. Alert a person. With
# local_repair = true, a restart() after the emit() heals it.
reflex "stuck-unit" {
  scope    = "unit:nginx.service"
  when     = "unit.state == 'failed' || unit.state == 'activating'"
  clear    = "unit.state == 'active'"
  for      = "2m"
  act      = [emit("stuck-unit", "critical")]
  cooldown = "15m"
  limit    = "4/1h"
}
