name: shop
services:
  db:
    image: ${REGISTRY}/db:latest
    pull_policy: missing
    restart: always
    environment: {POSTGRES_PASSWORD: "${DB_PASSWORD}"}
    volumes: [rows:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 2s, start_period: 3m}
  app:
    image: ${REGISTRY}/app:${RELEASE}
    entrypoint: [shop]
    init: true
    restart: always
    environment: &client
      PGHOST: shop-db-1
      PGUSER: postgres
      PGPASSWORD: ${DB_PASSWORD}
      GREETING: ${GREETING}
    depends_on:
      db: {condition: service_healthy}
    volumes: [uploads:/uploads, ./site:/site, ./backups:/backups, ./settings.json:/settings.json]
    healthcheck: {test: [CMD, test, -e, /dev/shm/ready], interval: 5s}
  web:
    image: ${REGISTRY}/web:1
    entrypoint: [nginx, -c, /shop.conf]
    stop_signal: SIGQUIT
    restart: always
    ports: ["8080:80"]
    volumes: [./nginx.conf:/shop.conf:ro, uploads:/uploads:ro]
  tool:
    image: ${REGISTRY}/app:${RELEASE}
    profiles: [tools]
    entrypoint: [psql, -At]
    environment: *client
    depends_on:
      db: {condition: service_healthy}
volumes:
  rows:
  uploads:
