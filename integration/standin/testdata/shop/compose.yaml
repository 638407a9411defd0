# Names, networks, ports, a job, passwords and a shared volume.
name: shop
x-app: &app
  image: example.org/shop:1
  env_file: app.env
  environment:
    DATABASE_URL: postgres://shop:${DB_PASSWORD}@db/shop
    OPTIONS: -Xmx1g ${UNSET}
    TITLE: "Cafe\u0301 $${HOME} %{x}"
    my-key: "1"
  networks: [front, back]

services:
  proxy:
    image: nginx:1.27
    ports: ["8080:80", "8443-8444:443-444", "5353:53/udp", {target: 25, published: 2525, mode: host}]
    networks: [front]
    links: ["web:backend"]
    read_only: true
    tmpfs: /run
    volumes:
      - ./site.conf:/etc/nginx/conf.d/site.conf:ro
      - uploads:/srv/uploads:ro
  web:
    <<: *app
    scale: 2
    command: serve --password "${DB_PASSWORD}" ${FLAGS:---quiet}
    volumes: ["uploads:/app/uploads"]
    depends_on:
      migrate: {condition: service_completed_successfully}
  worker:
    <<: *app
    entrypoint: [bin/worker]
    user: shop
    volumes: ["uploads:/Up loads"]
    ports: ["127.0.0.1:9100:9100"]
  migrate:
    <<: *app
    command: migrate
    volumes: ["uploads:/app/uploads"]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:17
    container_name: shop_database
    ports: ["127.0.0.1:5432:5432"]
    networks:
      back: {aliases: [postgres]}
    secrets: [password, {source: token, target: /etc/token}]
    volumes: ["./data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready --username "$$USER"
      interval: 1s

networks:
  front:
  back: {internal: true}
volumes:
  uploads:
secrets:
  password: {file: password.txt}
  token: {environment: DB_PASSWORD}
