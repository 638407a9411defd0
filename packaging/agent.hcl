# The agent's configuration. No key is required; all are in
# /usr/share/doc/ganglion/agent.md.
#
# name   = "host-1"
# labels = { zone = "a" }
#
# A new host takes labels, consents and paths from the host blocks of the mesh
# (hosts.md), and runs local repairs. To refuse both:
# allow_host_blocks = false
#
# Metrics for Prometheus, readable by anyone who reaches the port (metrics.md):
# http = "0.0.0.0:7980"
#
# A host that installs itself joins by:
# seeds      = ["first-host"]
# token_file = "/etc/ganglion/token"
