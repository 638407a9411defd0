# A disk is nearly full, or will be within an hour.
reflex "disk-filling" {
  scope = "disk:/var"
  when  = "disk.free_ratio < 0.1 || disk.full_in_seconds < 3600"
  for   = "1m"
  act   = [emit("disk-filling", "critical")]
}
