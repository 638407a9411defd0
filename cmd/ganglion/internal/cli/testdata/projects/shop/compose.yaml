# The keys and mounts that releases 0.3 to 0.5 read in other ways than later ones.
name: shop
services:
  db:
    image: site
    container_name: shop_db
    pull_policy: missing
    environment: {DB_PASSWORD: "${DB_PASSWORD}"}
    volumes: ["db:/data", "./backups:/backups", "./sql:/docker-entrypoint-initdb.d"]
    healthcheck: {test: [CMD, exit, "0"], interval: 1s}
  migrate:
    image: site
    entrypoint: [exit, "0"]
    restart: "no"
  web:
    image: site
    tty: true
    restart: "no"
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
    ports: [{target: 9090, published: 8080, mode: host}]
    volumes: ["./site:/site", "./settings.json:/settings.json", "./web.conf:/web.conf:ro", "uploads:/uploads", "/srv/photos:/photos:ro"]
  worker:
    image: site
    deploy: {update_config: {order: stop-first}}
    devices: ["/dev/zero:/dev/radio"]
    volumes: ["uploads:/uploads", "./site:/site:ro", "./app.conf:/etc/app.conf", "bare:/bare:nocopy"]
  hub:
    image: site
    network_mode: host
  bridge:
    image: site
    network_mode: host
    command: ["3600"]
volumes: {db: {}, uploads: {}, bare: {}}
