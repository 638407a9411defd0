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
  only if you have run restic key add in backup target far, to store the same value: ganglion secret set restic
  only if you have a new value from the storage of backup target far, to store the same value: ganglion secret set s3
  ganglion secret generate session
  ganglion secret set tls
  only if you have changed db-password in the data of db, to store the same value, with an outage: ganglion secret set db-password
host h3 could read the keys of certificates; replace them if you do not trust its disk:
  ganglion certificate renew --all
tokens that were made on host h3 are still valid; revoke them if you do not trust the host:
  only if you have logged in with another token, to end your own login: ganglion token revoke mine
  ganglion token revoke other   # operator ben
host h3 still knows the gossip key; change it if you do not trust the host:
  ganglion keys rotate
`
	var out strings.Builder
	if printExposedCredentials(&cli{out: &out, errs: &out}, removal); out.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &out, want)
	}
}
