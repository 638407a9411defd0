# Swap is nearly used up.
reflex "swap" {
  when = "host.swap.used_ratio > 0.8"
  for  = "2m"
  act  = [emit("swap", "warning")]
}
