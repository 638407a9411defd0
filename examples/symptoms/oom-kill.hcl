# The kernel has killed a process for lack of memory. The count keeps the trouble open for ten minutes.
reflex "oom-kill" {
  when = "host.oom.count_10m > 0"
  act  = [emit("oom-kill", "warning")]
}
