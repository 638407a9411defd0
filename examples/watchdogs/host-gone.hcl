# As a watch of Consul: run a script once in the mesh when a host has failed. It gets that host's name in GANGLION_PEER.
reflex "host-gone" {
  scope        = "peer:*"
  when         = "peer.state == 'failed'"
  for          = "30s"
  once         = true
  act          = [run("/usr/local/bin/host-gone", { user = "root" })]
  local_repair = true
}
