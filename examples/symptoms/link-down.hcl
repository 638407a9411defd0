# The host's link is down: bring it up. No leader can be asked then, so hosts.hcl names the command.
reflex "link-down" {
  scope    = "link:eth0"
  when     = "!link.up"
  for      = "10s"
  act      = [run("/bin/ip", "link", "set", "eth0", "up", { user = "root" }), emit("link-down", "critical")]
  cooldown = "1m"
  limit    = "6/1h"
}
