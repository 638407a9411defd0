name: shop
x-common: &common
  restart: unless-stopped
  environment: &env
    TZ: Europe/Berlin

services:
  db:
    <<: *common
    image: postgres:17
    command: -c max_connections=${CONNECTIONS:-200}
    user: "999:999"
    expose: [5432]
    volumes:
      - db_data:/var/lib/postgresql/data
      - ./init.sql:/docker-entrypoint-initdb.d/init.sql:ro
    healthcheck:
      test: pg_isready -U $${POSTGRES_USER}
      interval: 10s
      retries: 5
    stop_signal: INT
    stop_grace_period: 1m30s

  cache:
    image: redis:7

  migrate:
    build: .
    entrypoint: [/opt/shop/migrate]
    command: [up, "--db=postgres://shop@db/shop"]
    depends_on: [db]

  Shop_Web:
    <<: *common
    build: .
    working_dir: /opt/shop
    entrypoint: >
      ./shop --greeting "good day"
    env_file: web.env
    environment:
      <<: *env
      DB_HOST: db
      DB_PORT: 5432
      DB_PASSWORD: ${DB_PASSWORD}
      CACHE: redis://cache:6379/0
    ports:
      - "127.0.0.1:8080:3000"
      - { name: metrics, target: 9100, published: "9100" }
    depends_on:
      migrate: { condition: service_completed_successfully }
    cap_add: [NET_ADMIN]
    deploy:
      replicas: 3
      resources:
        limits: { cpus: "0.5", memory: 512M }
      update_config: { parallelism: 2, monitor: 20s, failure_action: pause, delay: 10s }
      placement:
        constraints: [node.labels.zone != c, node.role == manager]
        preferences: [{ spread: node.labels.zone }]

volumes:
  db_data:
networks:
  back:
