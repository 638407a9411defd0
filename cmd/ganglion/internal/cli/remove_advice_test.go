package cli

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestAdviceAfterARemovalStatesPreconditionsAndHarm(t *testing.T) {
	removal := api.Removal{
		Host: "h3", Unproved: []string{"files"}, Certificates: true,
		Secrets:   []api.SeenSecret{{Name: "db-password", Generated: true}, {Name: "restic"}, {Name: "s3"}, {Name: "session", Generated: true}, {Name: "tls"}},
		WithData:  map[string][]string{"db-password": {"db"}},
		Passwords: map[string][]string{"restic": {"far"}}, Credentials: map[string][]string{"s3": {"far"}},
		Tokens: []api.TokenInfo{{ID: "mine", Name: "ann"}, {ID: "other", Name: "ben"}}, OwnToken: "mine",
	}
	const want = `host h3 could read these secrets; renew them if you do not trust its disk:
  ganglion secret generate session --replace
  ganglion secret set tls
  first set a new value inside db, whose data may hold the old one, as a database holds its passwords; ` +
		`then store it, which restarts the apps that use it: ganglion secret set db-password
  first add a new password to backup target far with restic key add, and then store it: ganglion secret set restic
  first get a new value from the storage of backup target far, and then store it: ganglion secret set s3
host h3 could read the keys of certificates; replace them if you do not trust its disk:
  ganglion certificate renew --all
tokens that were made on host h3 are still valid; revoke them if you do not trust the host:
  ganglion token revoke other   # operator ben
  first log in with another token, because this ends your own login: ganglion token revoke mine
host h3 still knows the gossip key; change it if you do not trust the host:
  ganglion keys rotate
`
	var out strings.Builder
	if printExposedCredentials(&cli{out: &out, errs: &out}, removal); out.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &out, want)
	}
}
