package program

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"os/user"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Login is the user of a copy, as HOME, USER and LOGNAME show it.
type Login struct{ Name, Home string }

// LoginOf looks up a user of the host by name or uid, and returns its name and home directory. If the name is empty or
// unknown, it returns the user that ganglion generates for the app, such as gl-web, with copyDir as home.
func LoginOf(name string, id workload.CopyID, copyDir string) Login {
	if name != "" {
		if u, err := LookupUser(name); err == nil {
			return Login{Name: u.Username, Home: u.HomeDir}
		}
	}
	return Login{Name: PrivateUser(id.App), Home: copyDir}
}

// LookupUser finds a user of the host by name or number.
func LookupUser(name string) (*user.User, error) {
	if u, err := user.Lookup(name); err == nil {
		return u, nil
	}
	return user.LookupId(name)
}

// AddTo returns spec with HOME, USER and LOGNAME in its Env. Declared values win.
func (l Login) AddTo(spec workload.Spec) workload.Spec {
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
