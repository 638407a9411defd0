x-ganglion:
  backup_target:
    disk: {repository: /mnt/backups, password: restic-password}
  backup: disk
  mirror: {every: 5s, max_pause: 30s}
services:
  wordpress:
    x-ganglion:
      route: {name: blog.main.internal, port: 80}
