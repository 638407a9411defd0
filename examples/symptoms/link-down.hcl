# The host's link is down: bring it up. A local repair needs no leader.
reflex "link-down" {
  scope        = "link:eth0"
  when         = "!link.up"
  for          = "10s"
  act          = [run("/bin/ip", "link", "set", "eth0", "up", { user = "root" }), emit("link-down", "critical")]
  local_repair = true
}
