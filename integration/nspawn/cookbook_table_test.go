//go:build linux

package nspawn

// recipe says how to test one file of examples/cookbook. Its scripts run on the host, by sh -e,
// with the name of the app's service address in $HOST. A script that fails is tried again.
type recipe struct {
	app      string
	packages string // of Debian, with its clients
	conda    string // a package of conda-forge, for a daemon that Debian lacks
	slow     bool   // to install or to start: only make daemons runs it
	setup    string // before the app is applied
	answer   string // succeeds if the daemon answers
	write    string // stores data
	read     string // succeeds if the data is there
	dump     string // a word of its dump block in docs/cookbook.md
	rotate   string // changes the password, and succeeds if the old one is refused
	reload   string // makes a copy, $COPY with the process $PID, read its configuration
	reloaded string // succeeds once that is done; $LOG has the copy's output
	seamless bool   // answer never fails during an update
}

const (
	hello   = `curl -fsS -m 30 http://$HOST/ | grep -q hello`
	hangUp  = `kill -HUP $PID`
	psql    = `psql -w -h $HOST -U app -At -c `
	pgLogin = `export PGPASSWORD=$(ganglion exec postgresql -- sh -c 'cat $PASSWORD_FILE'); `
	mariadb = `ganglion exec mariadb -- mariadb -N -e `
	redis   = `REDISCLI_AUTH=change-me redis-cli -h $HOST `
	s3      = `curl -fsS -m 30 --aws-sigv4 aws:amz:us-east-1:s3 -u admin:change-me -H x-amz-content-sha256:UNSIGNED-PAYLOAD `
	gitea   = `curl -fsS -u kept:change-me http://$HOST:3000/api/v1/user | grep -q kept@example.org`
	smb     = `smbclient -N //$HOST/share -c `
)

var recipes = []recipe{
	{app: "nginx", packages: "nginx", answer: hello, reload: hangUp, reloaded: `grep -q 'exited with code 0' $LOG`},
	{app: "apache2", packages: "apache2-bin", answer: hello, reload: `kill -USR1 $PID`, reloaded: `test $(grep -c 'resuming normal' $LOG) = 2`, seamless: true},
	{
		app: "caddy", packages: "caddy", answer: hello, reload: `ganglion exec $COPY -- sh -c 'caddy reload --force --address unix/$RUNTIME_DIRECTORY/admin.sock'`,
		reloaded: `grep -q 'load complete' $LOG`, seamless: true,
	},
	{
		app: "haproxy", packages: "haproxy nodejs", setup: `systemd-run -q -E PORT_HTTP=8080 node /opt/cookbook/node/server.js`, answer: hello,
		reload: `kill -USR2 $PID`, reloaded: `test $(grep -c 'Loading success' $LOG) = 2`, seamless: true,
	},
	{
		app: "postgresql", packages: "postgresql", dump: "pg_dump", setup: `ganglion secret generate postgresql-password`, answer: pgLogin + psql + `'select 1'`,
		write: pgLogin + psql + `'create table kept as select 42'`, read: `ganglion exec postgresql -- psql -At -c 'table kept' app | grep -qx 42`,
		rotate: pgLogin + `ganglion secret generate postgresql-password --replace; ` + psql + `'select 1' 2>&1 | grep -q 'password authentication failed'`,
		reload: hangUp, reloaded: `grep -q 'reloading configuration files' $LOG`,
	},
	{
		app: "mariadb", packages: "mariadb-server", slow: true, dump: "mariadb-dump", answer: `mariadb-admin -h $HOST ping`,
		write: mariadb + `'create database d; create table d.kept select 42; create role reports; grant select on d.* to reports; create user anna; grant reports to anna; set default role reports for anna'`,
		read:  `ganglion exec mariadb -- mariadb -N -u anna -e 'select * from d.kept' | grep -qx 42`,
	},
	{
		app: "redis", packages: "redis-server", answer: redis + `ping | grep -q PONG`,
		write: redis + `set kept 42 | grep -q OK`, read: redis + `get kept | grep -qx 42`,
	},
	{app: "memcached", packages: "memcached", answer: `printf 'version\r\nquit\r\n' | curl -sS -m 30 telnet://$HOST:11211 | grep -q VERSION`},
	{
		app: "rabbitmq", packages: "rabbitmq-server amqp-tools", slow: true, answer: `amqp-declare-queue -s localhost -d -q kept`,
		write: `amqp-publish -s localhost -p -r kept -b 42`, read: `amqp-get -s localhost -q kept | grep -qx 42`,
	},
	{
		app: "mosquitto", packages: "mosquitto mosquitto-clients", answer: `mosquitto_pub -h $HOST -q 1 -t ping -n`,
		write: `mosquitto_pub -h $HOST -q 1 -r -t kept -m 42`, read: `mosquitto_sub -h $HOST -t kept -C 1 -W 5 | grep -qx 42`,
		reload: hangUp, reloaded: `grep -q 'Reloading config' $LOG`,
	},
	{
		app: "prometheus", packages: "prometheus", answer: `curl -fsS http://$HOST:9090/-/healthy`,
		write:  `date +%s >/tmp/then; curl -fsS http://$HOST:9090/api/v1/query -d query=up -d time=$(cat /tmp/then) | grep -q '"1"'`,
		read:   `curl -fsS http://$HOST:9090/api/v1/query -d query=up -d time=$(cat /tmp/then) | grep -q '"1"'`,
		reload: hangUp, reloaded: `test $(grep -c 'Completed loading of configuration' $LOG) = 2`,
	},
	{app: "node-exporter", packages: "prometheus-node-exporter", answer: `curl -fsS http://$HOST/metrics | grep -q ^node_load1`},
	{app: "gunicorn", packages: "gunicorn", answer: hello, reload: hangUp, reloaded: `test $(grep -c 'Booting worker' $LOG) = 4`, seamless: true},
	{app: "node", packages: "nodejs", answer: hello, seamless: true},
	{app: "tomcat", packages: "tomcat10", slow: true, answer: hello, seamless: true},
	{
		app: "etcd", packages: "etcd-server etcd-client", answer: `etcdctl --endpoints $HOST:2379 endpoint health`,
		write: `etcdctl --endpoints $HOST:2379 put kept 42`, read: `etcdctl --endpoints $HOST:2379 get kept | grep -qx 42`,
	},
	{
		app: "php-fpm", packages: "php-fpm libfcgi-bin",
		answer: `SCRIPT_FILENAME=/opt/cookbook/php-fpm/index.php REQUEST_METHOD=GET cgi-fcgi -bind -connect /run/php/fpm.sock | grep -q hello`,
		reload: `kill -USR2 $PID`, reloaded: `test $(grep -c 'ready to handle connections' $LOG) = 2`,
	},
	{
		app: "unbound", packages: "unbound knot-dnsutils", answer: `for how in +notcp +tcp; do kdig $how +short @127.0.0.1 hello.example TXT | grep -q hello; done`,
		reload: hangUp, reloaded: `test $(grep -c 'start of service' $LOG) = 2`,
	},
	{
		app: "samba", packages: "samba smbclient", slow: true, answer: smb + `ls`,
		write: `echo 42 | ` + smb + `'put - kept'`, read: smb + `'get kept -' | grep -qx 42`,
	},
	{
		app: "postfix", packages: "postfix", slow: true, answer: `curl -sS -m 30 smtp://localhost/me -X NOOP | grep -q ^250`,
		reload: hangUp, reloaded: `journalctl -t postfix/master | grep -q reload`,
	},
	{
		app: "syncthing", packages: "syncthing", slow: true,
		answer: `curl -fsS http://127.0.0.1:8384/ | grep -q Syncthing
			ganglion exec syncthing -- sh -c 'test $(grep -cE "(Announce|relays|nat|Reporting)Enabled>false|urAccepted>-1" $STATE_DIR/config.xml) = 6'`,
		write: `ganglion exec syncthing -- sh -c 'cat $STATE_DIR/cert.pem' >/tmp/cert`,
		read:  `ganglion exec syncthing -- sh -c 'cat $STATE_DIR/cert.pem' | cmp - /tmp/cert`,
	},
	{
		app: "netdata", packages: "netdata-core netdata-web", slow: true, answer: `curl -fsS "http://$HOST:19999/api/v1/data?chart=system.cpu" | grep -q labels`,
		write: `curl -fsS http://$HOST:19999/api/v1/info | grep '"uid"' >/tmp/uid`, read: `curl -fsS http://$HOST:19999/api/v1/info | grep '"uid"' | cmp - /tmp/uid`,
	},
	{
		app: "minidlna", packages: "minidlna", slow: true, setup: `mkdir -p /srv/media`,
		answer: `curl -fsS -H 'Host: 127.0.0.1:8200' http://$HOST:8200/rootDesc.xml | grep -q MediaServer`,
		write:  `ganglion exec minidlna -- stat -c %i /var/cache/minidlna/files.db >/tmp/index`,
		read:   `ganglion exec minidlna -- stat -c %i /var/cache/minidlna/files.db | cmp - /tmp/index`,
	},
	{
		app: "minio", conda: "minio-server", slow: true, answer: s3 + `http://$HOST:9000/ | grep -q Buckets`,
		write: s3 + `-X PUT http://$HOST:9000/kept || :; ` + s3 + `-X PUT -d 42 http://$HOST:9000/kept/it`, read: s3 + `http://$HOST:9000/kept/it | grep -qx 42`,
	},
	{
		app: "gitea", packages: "git", conda: "gitea", slow: true, answer: `curl -fsS http://$HOST:3000/ | grep -q Gitea`,
		write: `S=$(ganglion exec gitea -- printenv STATE_DIR)
			curl -fsS -m 50 -o /dev/null http://$HOST:3000/ -d "db_type=sqlite3&db_path=$S/gitea.db&repo_root_path=$S/repos&log_root_path=$S/log&app_name=Gitea" \
				-d "run_user=$(ganglion exec gitea -- printenv USER)&domain=$HOST&http_port=3000&app_url=http://$HOST:3000/&offline_mode=on&password_algorithm=pbkdf2" \
				-d "admin_name=kept&admin_passwd=change-me&admin_confirm_passwd=change-me&admin_email=kept@example.org" || :
			` + gitea,
		read: gitea,
	},
}
