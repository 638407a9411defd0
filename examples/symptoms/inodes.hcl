# A disk has space, but few inodes.
reflex "inodes" {
  scope = "disk:/var"
  when  = "disk.inodes_free_ratio < 0.1"
  act   = [emit("inodes", "critical")]
}
