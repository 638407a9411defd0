# A shop in the usual shape of a self-hosted project, made of the images of integration/images.
name: shop

x-service: &service
  restart: unless-stopped
  deploy: &deploy
    update_config:
      monitor: 100ms

x-environment: &environment
  DATABASE_URL: postgres://postgres:${DB_PASSWORD:?}@db:5432/postgres
  REDIS_URL: redis://cache:6379

services:
  proxy:
    <<: *service
    image: ${REGISTRY}/nginx:1
    ports: ["8080:80"]
    environment:
      UPSTREAM: http://web:9090/
    command:
      - sh
      - -c
      - |
        echo "location /shop/ { proxy_pass $$UPSTREAM; }" >>/etc/nginx/listen.conf
        exec nginx -g 'daemon off;'
    depends_on: [web]

  web:
    <<: *service
    image: shop-web
    expose: ["9090"]
    environment: *environment
    healthcheck:
      test: ["CMD", "/server", "-probe"]
      interval: 1s
      start_period: 2m
    deploy:
      <<: *deploy
      replicas: 2
    depends_on:
      migrate: { condition: service_completed_successfully }
      cache: { condition: service_healthy }

  worker:
    <<: *service
    image: ${REGISTRY}/redis:1
    environment: *environment
    command:
      - sh
      - -c
      - |
        while :; do
          n=$$(redis-cli -u $$REDIS_URL blpop tasks 0 | tail -n 1)
          redis-cli -u $$REDIS_URL incrby hits "$$n" || sleep 1
        done
    healthcheck: { disable: true }
    depends_on:
      cache: { condition: service_healthy }

  scheduler:
    <<: *service
    image: ${REGISTRY}/redis:1
    environment:
      REDIS_HOST: cache
      REDIS_PORT: 6379
    command: sh -c 'while :; do redis-cli -h $$REDIS_HOST -p $$REDIS_PORT rpush tasks 100000; sleep 1; done'
    healthcheck: { disable: true }
    depends_on:
      cache: { condition: service_healthy }

  migrate:
    image: ${REGISTRY}/postgres:1
    environment: *environment
    command: sh -c 'psql "$$DATABASE_URL" -c "insert into kept select generate_series(1, 100000)"'
    restart: on-failure
    depends_on:
      db: { condition: service_healthy }

  admin:
    <<: *service
    image: ${REGISTRY}/s6:1
    ports: ["127.0.0.1:8081:8081"]
    environment:
      - PORT=8081

  db:
    <<: *service
    image: ${REGISTRY}/postgres:1
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:?}
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -U postgres -h db"]
      interval: 1s
      start_period: 2m

  cache:
    <<: *service
    image: ${REGISTRY}/redis:1
    volumes: ["cache:/data"]

volumes:
  db:
  cache:
