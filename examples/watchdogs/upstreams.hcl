# As in consul-template: rewrite a balancer's list when the copies of the app "back" change, and reload the balancer.
# The reload is a command, because signal() would count against the limits of repairs.
sense "backends" {
  events = ["app.back.*.ready", "app.back.*.stopped", "app.back.*.exited"]
}

reflex "upstreams" {
  scope        = "unit:nginx.service"
  when         = "sense.backends.count > 0"
  for          = "2s"
  act          = [run("/bin/sh", "-c", "/usr/local/bin/write-upstreams && systemctl reload nginx", { user = "root" })]
  local_repair = true
}
