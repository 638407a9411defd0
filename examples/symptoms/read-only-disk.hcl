# The kernel has stopped the writes to a disk after an error.
reflex "read-only-disk" {
  scope = "disk:/var"
  when  = "disk.read_only"
  act   = [emit("read-only-disk", "critical")]
}
