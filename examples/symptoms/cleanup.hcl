# A disk is filling up: delete old files. The command needs the consent in hosts.hcl.
reflex "cleanup" {
  scope    = "disk:/var/tmp"
  when     = "disk.free_ratio < 0.2"
  act      = [run("/usr/bin/find", "/var/tmp", "-xdev", "-type", "f", "-mtime", "+7", "-delete", { user = "root" }), emit("cleanup", "critical")]
  cooldown = "1m"
  limit    = "6/1h"
}
