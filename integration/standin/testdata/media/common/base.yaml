services:
  base:
    hostname: player
    ports: ["81:80"]
    volumes: ["./fonts:/fonts:ro"]
