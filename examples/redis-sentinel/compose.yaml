# Redis on three hosts. Sentinel chooses the master, and redis:6379 leads to it, so clients need not
# know Sentinel. Redis replicates asynchronously: a failover can lose the last writes.
name: cache

services:
  redis:
    image: redis:7
    restart: always
    deploy: {replicas: 3}
    depends_on: [sentinel]
    volumes: ["data:/data"]
    command:
      - sh
      - -c
      - |
        until master=$$(timeout 2 redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name main | grep copies); do sleep 1; done
        self=$$GANGLION_COPY.copies.redis
        [ "$$master" = "$$self" ] || set -- --replicaof "$$master" 6379
        exec docker-entrypoint.sh redis-server --protected-mode no --appendonly yes \
          --replica-announce-ip "$$self" --min-replicas-to-write 1 --repl-diskless-sync-delay 0 "$$@"
    healthcheck: {test: redis-cli ping | grep PONG, interval: 5s}
    x-ganglion:
      port:
        redis: {static: 6379, peers: true} # 0.copies.redis:6379 is replica 0
        master: {of: redis, service: 6379} # redis:6379 is the master
      check:
        # A former master keeps its role for some seconds, but loses its replicas.
        - type: exec
          command: [sh, -c, "redis-cli info replication | xargs | grep -q 'role:master.*state=online'"]
          every: 1s
          selects: master
      update: {min_ready: 2}

  sentinel:
    image: redis:7
    restart: always
    deploy: {replicas: 3}
    volumes: ["sentinel:/data"]
    command:
      - sh
      - -c
      - |
        [ -s sentinel.conf ] || cat > sentinel.conf <<END
        sentinel resolve-hostnames yes
        sentinel announce-hostnames yes
        sentinel announce-ip $$GANGLION_COPY.copies.sentinel
        sentinel monitor main 0.copies.redis 6379 2
        sentinel down-after-milliseconds main 5000
        sentinel failover-timeout main 10000
        END
        exec docker-entrypoint.sh redis-server sentinel.conf --sentinel
    healthcheck: {test: redis-cli -p 26379 ping | grep PONG, interval: 5s}
    x-ganglion:
      port:
        sentinel: {static: 26379, peers: true}
      update: {min_ready: 2}

  # It stands for your app: ganglion logs cache/counter -f
  counter:
    image: redis:7
    restart: always
    init: true
    deploy: {replicas: 2}
    command: [sh, -c, "while sleep 1; do redis-cli -h redis incr visits; done"]
    healthcheck: {disable: true}

volumes:
  data:
  sentinel:
