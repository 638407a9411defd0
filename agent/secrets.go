package agent

import (
	"log/slog"

	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/secrets"
)

// hostSecrets groups this host's vault of encryption keys and its cache of secret values.
type hostSecrets struct {
	vault *secrets.Vault // holds the keys that encrypt secrets, while the host runs a Raft server
	cache *secrets.Cache // holds the secret values that this host's copies use
}

func openSecrets(st *store, m mesh.Membership, tags *mesh.Tags, driver hostDriver, log *slog.Logger) (s hostSecrets, err error) {
	if s.vault, err = secrets.OpenVault(secrets.VaultConfig{Dir: st.path(dirIdentity), Mesh: m, Tags: tags, Logger: log}); err != nil {
		return s, err
	}
	s.cache, err = secrets.OpenCache(secrets.CacheConfig{
		Path: st.path(fileSecrets), HostKey: m.Self.Identity.Credentials().KeyPEM, Fetch: s.vault.FetchValues, Logger: log,
		MasksPath: st.path(fileMasks), HasOutput: func(app string) bool { return driver.outputs != nil && len(driver.outputs.Copies(app)) > 0 },
	})
	return s, err
}
