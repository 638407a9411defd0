package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
)

// findLogin returns the credentials for a repository from docker's configuration, or else from podman's. It parses podman's
// auth files itself. The registry library would read only the first file that exists, and would miss entries for a
// namespace, such as "quay.io/team".
func findLogin(ctx context.Context, repo name.Repository) (authn.Authenticator, error) {
	if auth, err := authn.Resolve(ctx, authn.DefaultKeychain, repo); err != nil || auth != authn.Anonymous {
		return auth, err
	}

	longest := repo.Name()
	if repo.RegistryStr() == name.DefaultRegistry {
		longest = strings.TrimPrefix(longest, "index.")
	}
	for _, file := range podmanAuthFiles() {
		var logins struct{ Auths map[string]authn.AuthConfig }
		b, err := readDocument(os.Open(file))
		if errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission) || err == nil && len(b) == 0 {
			continue
		}
		if err == nil {
			err = json.Unmarshal(b, &logins)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		for key := longest; key != "."; key = path.Dir(key) {
			if found := logins.Auths[key]; found != (authn.AuthConfig{}) {
				return authn.FromConfig(found), nil
			}
		}
	}
	return authn.Anonymous, nil
}

// podmanAuthFiles returns the paths of podman's login files, in the search order of containers-auth.json(5).
func podmanAuthFiles() []string {
	files := []string{os.Getenv("REGISTRY_AUTH_FILE"), fmt.Sprintf("/run/containers/%d/auth.json", os.Getuid())}
	if dir := os.Getenv("XDG_RUNTIME_DIR"); dir != "" {
		files[1] = dir + "/containers/auth.json"
	}
	if dir, err := os.UserConfigDir(); err == nil {
		files = append(files, dir+"/containers/auth.json")
	}
	return files
}
