# A software RAID has lost a disk, which /proc/mdstat shows as in [U_].
sense "degraded-arrays" {
  command = ["/bin/sh", "-c", "grep -s '\\[U*_[U_]*]' /proc/mdstat | wc -l"]
}

reflex "raid" {
  scope        = "sense:degraded-arrays"
  when         = "sense.value > 0"
  act          = [emit("raid", "critical")]
  local_repair = true
}
