# The kernel has logged an I/O error or a hung task within ten minutes.
sense "kernel-errors" {
  command = ["/bin/sh", "-c", "dmesg --since '10 min ago' | grep -E 'I/O error|blocked for more than' | wc -l"]
  user    = "root"
}

reflex "kernel-message" {
  scope        = "sense:kernel-errors"
  when         = "sense.value > 0"
  act          = [emit("kernel-message", "critical")]
  local_repair = true
}
