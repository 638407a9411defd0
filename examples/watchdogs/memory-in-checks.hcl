# As in monit: restart a service whose memory was high in 5 of the last 10 checks.
reflex "memory-in-checks" {
  scope        = "unit:logd.service"
  when         = "unit.mem_bytes > 40MB"
  for_checks   = "5/10"
  every        = "5s"
  act          = [restart()]
  local_repair = true
}
