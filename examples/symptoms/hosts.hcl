# The consents that the rules in this directory need. Keep those of the rules that you use.
host "*" {
  allow_run = true # for senses that run a command
  local_repairs = [
    "/bin/ip link set eth0 up",
    "/usr/bin/find /var/tmp -xdev -type f -mtime +7 -delete",
    "mnt-share.mount",
    "nginx.service",
  ]
}
