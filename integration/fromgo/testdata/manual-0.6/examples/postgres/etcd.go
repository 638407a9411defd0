package postgres

import (
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

const (
	copies = 3
	quorum = 2
)

// keyScript exists because the peer port of etcd takes no password. The bytes before the hash are
// the PKCS #8 header of an Ed25519 key, whose signatures are deterministic.
const keyScript = `# Each copy derives the same key and certificate from the secret.
cd "$RUNTIME_DIRECTORY"
{ echo MC4CAQAwBQYDK2VwBCIEIA== | base64 -d; openssl sha256 -binary %s; } | openssl pkey -inform DER -out key
openssl req -x509 -config /dev/null -key key -out cert -subj /O=cluster -set_serial 1 -not_before 20000101000000Z -not_after 99991231235959Z \
  -addext subjectAltName=%s
`

func (c Config) makeKey(etcd intent.AppRef) string {
	return fmt.Sprintf(keyScript, intent.SecretPath(c.clusterSecret()), list(func(n int) string { return "IP:" + etcd.Copy(n).Host("client") }))
}

// joinScript has a copy that takes the place of a lost one join the cluster, and never found another.
const joinScript = `state=new
if [ "$GANGLION_EMPTY" = replaced ]; then state=existing; fi
if [ $state = existing ] && [ ! -d ${state.dir}/etcd/member/wal ]; then
  member="etcdctl --cacert=cert --cert=cert --key=key --endpoints=%s member"
  lost=$($member list | grep -F ", https://%s," | cut -d, -f1)
  [ -z "$lost" ] || $member remove "$lost"
  $member add m${copy.n} --peer-urls=https://%[2]s
fi
`

// etcdScript skips the check of a peer's source address, which is that of its host.
const etcdScript = `exec etcd --name=m${copy.n} --data-dir=${state.dir}/etcd --auto-compaction-retention=1h \
  --initial-cluster-state=$state --initial-cluster=%s \
  --listen-peer-urls=https://0.0.0.0:${port.peer} --initial-advertise-peer-urls=https://%s \
  --listen-client-urls=https://0.0.0.0:${port.client} --advertise-client-urls=https://%s \
  --listen-metrics-urls=http://0.0.0.0:${port.health} \
  --client-cert-auth --trusted-ca-file=cert --cert-file=cert --key-file=key \
  --peer-client-cert-auth --peer-trusted-ca-file=cert --peer-cert-file=cert --peer-key-file=key \
  --experimental-peer-skip-client-san-verification
`

func (c Config) etcd() intent.App {
	etcd := intent.AppRef(c.Name + "-etcd")
	members := list(func(n int) string { return fmt.Sprintf("m%d=https://%s", n, etcd.Copy(n).Addr("peer")) })
	clients := list(func(n int) string { return "https://" + etcd.Copy(n).Addr("client") })
	start := c.makeKey(etcd) + fmt.Sprintf(joinScript, clients, etcd.Self().Addr("peer")) +
		fmt.Sprintf(etcdScript, members, etcd.Self().Addr("peer"), etcd.Self().Addr("client"))
	return intent.App{
		Name:    etcd.Name(),
		Count:   new(copies),
		Run:     intent.Run{Command: []string{"sh", "-e", "${files.dir}/start.sh"}, RuntimeDir: etcd.Name()},
		Ports:   map[string]intent.Port{"peer": {Static: c.Port + 10000, Peers: true}, "client": {Peers: true}, "health": {}},
		Volumes: map[string]intent.Volume{"data": {}},
		Secrets: map[string]intent.Secret{c.clusterSecret(): {}},
		Checks:  []intent.Check{{Type: intent.CheckHTTP, Port: "health", Path: "/health", Grace: intent.Minute, Live: new(false)}},
		Update:  intent.Update{MinReady: quorum},
		Files:   map[string]intent.File{"start.sh": {Content: start}},
	}
}

// list joins one item for each copy by commas.
func list(item func(n int) string) string {
	var items []string
	for n := range copies {
		items = append(items, item(n))
	}
	return strings.Join(items, ",")
}
