app "db-etcd" {
  count = 3
  run {
    command     = ["sh", "-e", "${files.dir}/start.sh"]
    runtime_dir = "db-etcd"
  }
  port "client" { peers = true }
  port "health" {}
  port "peer" {
    static = 15432
    peers  = true
  }
  file "start.sh" {
    content = <<-EOT
      # Each copy derives the same key and certificate from the secret.
      cd "$RUNTIME_DIRECTORY"
      { echo MC4CAQAwBQYDK2VwBCIEIA== | base64 -d; openssl sha256 -binary ${secret.db-cluster}; } | openssl pkey -inform DER -out key
      openssl req -x509 -config /dev/null -key key -out cert -subj /O=cluster -set_serial 1 -not_before 20000101000000Z -not_after 99991231235959Z \
        -addext subjectAltName=IP:${app.db-etcd.0.client.host},IP:${app.db-etcd.1.client.host},IP:${app.db-etcd.2.client.host}
      exec etcd --name=m${copy.n} --data-dir=${state.dir}/etcd --auto-compaction-retention=1h \
        --initial-cluster=m0=https://${app.db-etcd.0.peer},m1=https://${app.db-etcd.1.peer},m2=https://${app.db-etcd.2.peer} \
        --listen-peer-urls=https://0.0.0.0:${port.peer} --initial-advertise-peer-urls=https://${app.db-etcd.self.peer} \
        --listen-client-urls=https://0.0.0.0:${port.client} --advertise-client-urls=https://${app.db-etcd.self.client} \
        --listen-metrics-urls=http://0.0.0.0:${port.health} \
        --client-cert-auth --trusted-ca-file=cert --cert-file=cert --key-file=key \
        --peer-client-cert-auth --peer-trusted-ca-file=cert --peer-cert-file=cert --peer-key-file=key \
        --experimental-peer-skip-client-san-verification
    EOT
  }
  volume "data" {}
  secret "db-cluster" {}
  check "http" {
    path  = "/health"
    port  = "health"
    grace = "1m"
    live  = false
  }
  update { min_ready = 2 }
}

app "db" {
  count = 3
  after = ["db-etcd"]
  run {
    command = ["sh", "-e", "${files.dir}/start.sh"]
    env = {
      PATRONICTL_CONFIG_FILE = "${files.dir}/patroni.yml"
      PGHOST                 = "/run/db"
      PGPORT                 = "${port.pg}"
    }
    user        = "postgres"
    runtime_dir = "db"
  }
  port "api" { peers = true }
  port "pg" {
    static  = 5432
    service = 5433
    peers   = true
  }
  port "primary" {
    service = 5432
    of      = "pg"
  }
  file "patroni.yml" {
    content = <<-EOT
      scope: db
      name: copy${copy.n}
      etcd3:
        hosts: "${app.db-etcd.0.client},${app.db-etcd.1.client},${app.db-etcd.2.client}"
        protocol: https
        cacert: &cert /run/db/cert
        cert: *cert
        key: &key /run/db/key
      restapi:
        listen: 0.0.0.0:${port.api}
        connect_address: "${app.db.self.api}"
        verify_client: optional # only reads need no certificate
        cafile: *cert
        certfile: *cert
        keyfile: *key
      ctl: {certfile: *cert, keyfile: *key, insecure: true} # the certificate names only etcd
      bootstrap:
        initdb: [data-checksums, encoding: UTF8, locale: C.UTF-8]
        dcs: {synchronous_mode: true, synchronous_mode_strict: true, synchronous_node_count: 2, ttl: 20, loop_wait: 2, retry_timeout: 6}
      postgresql:
        listen: 0.0.0.0:${port.pg}
        connect_address: "${app.db.self.pg}"
        bin_dir: /usr/lib/postgresql/17/bin
        data_dir: ${state.dir}/data
        pgpass: /run/db/pgpass
        parameters: {unix_socket_directories: /run/db, wal_sender_timeout: 5s}
        use_unix_socket: true
        use_pg_rewind: true
        basebackup: {checkpoint: fast}
        authentication:
          superuser: {username: postgres, password: &password "${secret.db-cluster.value}"}
          replication: {username: replicator, password: *password}
        pg_hba:
          - local all all peer
          - host all,replication all all scram-sha-256
    EOT
  }
  file "start.sh" {
    content = <<-EOT
      # Each copy derives the same key and certificate from the secret.
      cd "$RUNTIME_DIRECTORY"
      { echo MC4CAQAwBQYDK2VwBCIEIA== | base64 -d; openssl sha256 -binary ${secret.db-cluster}; } | openssl pkey -inform DER -out key
      openssl req -x509 -config /dev/null -key key -out cert -subj /O=cluster -set_serial 1 -not_before 20000101000000Z -not_after 99991231235959Z \
        -addext subjectAltName=IP:${app.db-etcd.0.client.host},IP:${app.db-etcd.1.client.host},IP:${app.db-etcd.2.client.host}
      # All processes get the stop signal, and ignore this one. Patroni then stops PostgreSQL in order.
      patroni "$PATRONICTL_CONFIG_FILE" &
      trap 'kill $!; wait $!; exit' WINCH
      wait $!
    EOT
  }
  volume "data" {}
  secret "db-cluster" {}
  check "http" {
    path     = "/read-only-sync"
    port     = "api"
    every    = "1s"
    grace    = "1m"
    failures = 30
    live     = false
    scheme   = "https"
  }
  check "http" {
    path    = "/primary"
    port    = "api"
    every   = "1s"
    scheme  = "https"
    selects = "primary"
  }
  update { min_ready = 2 }
  stop {
    signal = "SIGWINCH"
    grace  = "1m"
  }
}

app "db-user" {
  once  = true
  after = ["db"]
  run {
    command = ["sh", "-c", "until psql -v ON_ERROR_STOP=1 -f ${files.dir}/user.sql; do sleep 1; done"]
    timeout = "5m"
    env = {
      PGDATABASE = "postgres"
      PGHOST     = "${app.db.primary.host}"
      PGPORT     = "${app.db.primary.port}"
      PGUSER     = "postgres"
    }
  }
  file "user.sql" {
    content = <<-EOT
      \getenv password PASSWORD
      SET log_min_error_statement = panic;
      SELECT 'CREATE USER app' WHERE to_regrole('app') IS NULL \gexec
      SELECT 'CREATE DATABASE app OWNER app' WHERE 'app' NOT IN (SELECT datname FROM pg_database) \gexec
      ALTER USER app PASSWORD :'password';
    EOT
  }
  secret "db-cluster" { env = "PGPASSWORD" }
  secret "db-password" { env = "PASSWORD" }
}

app "db-backup" {
  after = ["db-user"]
  run {
    command = ["sleep", "infinity"]
    env = {
      PGDATABASE = "app"
      PGHOST     = "${app.db.primary.host}"
      PGPORT     = "${app.db.primary.port}"
      PGUSER     = "postgres"
    }
  }
  volume "dump" {
    backup {
      to = "offsite"
      dump {
        command = ["pg_dump", "--format=custom", "--compress=0"]
        restore = ["bash", "-o", "pipefail", "-c", "pg_restore --single-transaction -f - | psql -q -v ON_ERROR_STOP=1 -c 'BEGIN; DROP OWNED BY app CASCADE' -f -"]
      }
    }
  }
  secret "db-cluster" { env = "PGPASSWORD" }
}
