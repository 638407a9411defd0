# A disk is filling up: delete old files.
reflex "cleanup" {
  scope        = "disk:/var/tmp"
  when         = "disk.free_ratio < 0.2"
  act          = [run("/usr/bin/find", "/var/tmp", "-xdev", "-type", "f", "-mtime", "+7", "-delete", { user = "root" }), emit("cleanup", "critical")]
  local_repair = true
}
