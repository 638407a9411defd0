package postgres

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/intent"
)

const patroniScript = `# All processes get the stop signal, and ignore this one. Patroni then stops PostgreSQL in order.
patroni "$PATRONICTL_CONFIG_FILE" &
trap 'kill $!; wait $!; exit' WINCH
wait $!
`

// patroniConfig avoids the mode quorum: with it, Patroni 4.0 lets a new cluster commit without a standby.
const patroniConfig = `scope: %[1]s
name: copy${copy.n}
etcd3:
  hosts: "%[2]s"
  protocol: https
  cacert: &cert /run/%[1]s/cert
  cert: *cert
  key: &key /run/%[1]s/key
restapi:
  listen: 0.0.0.0:${port.api}
  connect_address: "%[3]s"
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
  connect_address: "%[4]s"
  bin_dir: /usr/lib/postgresql/17/bin
  data_dir: ${state.dir}/data
  pgpass: /run/%[1]s/pgpass
  parameters: {unix_socket_directories: /run/%[1]s, wal_sender_timeout: 5s}
  use_unix_socket: true
  use_pg_rewind: true
  basebackup: {checkpoint: fast}
  authentication:
    superuser: {username: postgres, password: &password "%[5]s"}
    replication: {username: replicator, password: *password}
  pg_hba:
    - local all all peer
    - host all,replication all all scram-sha-256
`

func (c Config) patroni(etcd intent.AppRef) intent.App {
	self := intent.AppRef(c.Name).Self()
	config := fmt.Sprintf(patroniConfig, c.Name, list(func(n int) string { return etcd.Copy(n).Addr("client") }),
		self.Addr("api"), self.Addr("pg"), intent.SecretValue(c.clusterSecret()))
	return intent.App{
		Name:  c.Name,
		Count: new(copies),
		After: []string{etcd.Name()},
		Run: intent.Run{
			Command:    []string{"sh", "-e", "${files.dir}/start.sh"},
			Env:        map[string]string{"PATRONICTL_CONFIG_FILE": "${files.dir}/patroni.yml", "PGHOST": "/run/" + c.Name, "PGPORT": "${port.pg}"},
			User:       "postgres",
			RuntimeDir: c.Name,
		},
		Ports: map[string]intent.Port{
			"api":     {Peers: true},
			"pg":      {Static: c.Port, Service: 5433, Peers: true},
			"primary": {Of: "pg", Service: 5432},
		},
		Volumes: map[string]intent.Volume{"data": {Backup: c.backup()}},
		Secrets: map[string]intent.Secret{c.clusterSecret(): {}},
		Checks: []intent.Check{
			// A standby is ready while Patroni may promote it. Failures lets it follow a new primary.
			{
				Type: intent.CheckHTTP, Scheme: intent.SchemeHTTPS, Port: "api", Path: "/read-only-sync",
				Every: intent.Second, Failures: 30, Grace: intent.Minute, Live: new(false),
			},
			{Type: intent.CheckHTTP, Scheme: intent.SchemeHTTPS, Port: "api", Path: "/primary", Every: intent.Second, Selects: "primary"},
		},
		Update: intent.Update{MinReady: quorum},
		Stop:   intent.Stop{Signal: "SIGWINCH", Grace: intent.Minute},
		Files:  map[string]intent.File{"start.sh": {Content: c.makeKey(etcd) + patroniScript}, "patroni.yml": {Content: config}},
	}
}
