# A photo library, in the shape of a self-hosted project.
name: photos

x-app: &app
  image: registry.example.org/photos/server:${PHOTOS_VERSION:-2.4}
  restart: unless-stopped
  user: "1000:1000"
  environment: &env
    DATABASE_URL: postgres://photos:${DB_PASSWORD:?set it in .env}@db/photos
    REDIS_HOST: redis
    REDIS_PORT: 6379
    SEARCH_URL: http://search:7700
    TZ: Europe/Berlin

services:
  proxy:
    image: caddy:2
    restart: unless-stopped
    command: caddy reverse-proxy --from :80 --to web:3000
    ports: ["80:80", "443:443", "443:443/udp"]
    cap_add: [NET_ADMIN]
    volumes:
      - ./certs:/data
      - ./site.conf:/etc/caddy/site.conf
    depends_on: [web]

  web:
    <<: *app
    expose: [3000]
    volumes:
      - media:/srv/media
      - /etc/localtime:/etc/localtime:ro
    healthcheck:
      test: [CMD, curl, -f, "http://web:3000/health"]
      interval: 10s
      start_period: 30s
    depends_on:
      migrate: { condition: service_completed_successfully }
      redis: { condition: service_started }

  worker:
    <<: *app
    command: [worker, --queue, thumbnails]
    devices: ["/dev/dri/renderD128:/dev/dri/renderD128:rwm"]
    volumes: ["media:/srv/media"]
    healthcheck: { disable: true }
    stop_signal: SIGQUIT
    stop_grace_period: 1m
    depends_on:
      migrate: { condition: service_completed_successfully }

  migrate:
    <<: *app
    restart: "no"
    entrypoint: [/app/bin/migrate]
    command: [up]
    working_dir: /app
    depends_on:
      db: { condition: service_healthy }

  db:
    image: postgres:17
    restart: unless-stopped
    shm_size: 128mb
    environment:
      POSTGRES_USER: photos
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - ./data/postgres:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -U $$POSTGRES_USER
      interval: 5s

  redis:
    image: redis:7-alpine
    restart: unless-stopped
    command: --appendonly yes
    volumes: ["redis:/data"]

  search:
    image: registry.example.org/photos/search:1.11
    restart: on-failure
    ulimits:
      nofile: { soft: 4096, hard: 65536 }
    volumes: ["index:/var/lib/search"]

  backup:
    build: ./backup
    restart: unless-stopped
    command: [backup-loop, --host, db, --every, 24h]
    environment:
      PGPASSWORD: ${DB_PASSWORD}
    volumes:
      - ./backups:/backups
      - /var/run/docker.sock:/var/run/docker.sock
    depends_on: [db]

volumes:
  media:
  redis:
  index:
