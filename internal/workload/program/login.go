package program

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Login is the user of a copy, as HOME, USER and LOGNAME show it.
type Login struct{ Name, Home string }

// LoginOf returns the login of a user of the host. For the zero User it returns the user that ganglion generates for the app,
// such as gl-web, with copyDir as home.
func LoginOf(u accounts.User, id workload.CopyID, copyDir string) Login {
	if u.Name == "" {
		return Login{Name: PrivateUser(id.App), Home: copyDir}
	}
	return Login{Name: u.Name, Home: u.Home}
}

// LookupUser finds the user of the host that a spec names. It returns the zero User if the spec names none.
func LookupUser(ctx context.Context, spec workload.Spec) (accounts.User, error) {
	if spec.User == "" {
		return accounts.User{}, nil
	}
	u, err := accounts.Lookup(ctx, spec.User)
	if err != nil {
		return u, &workload.StartError{ID: spec.ID, Err: fmt.Errorf("run as user %q: %w; %s", spec.User, err, accounts.Remedy(err, "run.user"))}
	}
	return u, nil
}

// AddTo returns spec with HOME, USER and LOGNAME in its Env. Declared values win. The zero Login adds nothing.
func (l Login) AddTo(spec workload.Spec) workload.Spec {
	if l.Name == "" {
		return spec
	}
	env := map[string]string{"HOME": l.Home, "USER": l.Name, "LOGNAME": l.Name}
	maps.Copy(env, spec.Env)
	spec.Env = env
	return spec
}

// maxUserName is the longest name that fits in utmp; systemd refuses longer ones.
const maxUserName = 31

// PrivateUser names the private user of an app. With a stable name, systemd gives
// the user the same number again, checks can run as the same user, and the app's
// files keep their owner.
func PrivateUser(app string) string {
	if name := "gl-" + app; len(name) <= maxUserName {
		return name
	}
	sum := sha256.Sum256([]byte(app))
	return "gl_" + hex.EncodeToString(sum[:12]) // the prefix gl_ keeps hashed names distinct from the gl-APP names above
}
