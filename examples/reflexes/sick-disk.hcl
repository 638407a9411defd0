# The kernel has remounted /var read-only, so the disk is failing. Alert a person
# and drain the host while that is still possible. The action budget lets only a few
# hosts drain at once, and only the first drains if three have the same fault.
reflex "sick-disk" {
  scope    = "disk:/var"
  when     = "disk.read_only"
  for      = "30s"
  act      = [emit("sick-disk", "critical"), drain_self()]
  cooldown = "1h"
  limit    = "1/2h"
}
