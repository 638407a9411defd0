# Several files, a build, directories of the project and of the host, and a shared namespace.
include: [vpn/compose.yaml]
services:
  player:
    extends: {file: common/base.yaml, service: base}
    build: ./player
    configs: [settings]
    volumes:
      - /srv/music:/music
      - /etc/timezone:/etc/timezone:ro
      - ./themes:/themes
  scanner:
    image: scanner
    profiles: [full]
    network_mode: service:vpn
    volumes_from: ["player:ro"]
  debug:
    image: debug
    profiles: [debug]
  exporter:
    image: exporter
    network_mode: host
    volumes: ["/srv/metrics:/metrics:ro"]
  collector:
    image: collector
    network_mode: host
configs:
  settings:
    content: port = ${PORT}
