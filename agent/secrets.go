package agent

import (
	"github.com/ganglion-mesh/ganglion/internal/secrets"
)

// secretParts are this host's vault of encryption keys and its cache of secret values.
type secretParts struct {
	vault *secrets.Vault // holds the keys that encrypt secrets, while the host runs a Raft server
	cache *secrets.Cache // holds the secret values that this host's copies use
}

func (s *secretParts) build(m *meshMember) (err error) {
	outputs := m.driver.outputs
	if s.vault, err = secrets.OpenVault(secrets.VaultConfig{Dir: m.store.path(dirIdentity), Mesh: m.membership(), Tags: m.tags, Logger: m.log}); err != nil {
		return err
	}
	s.cache, err = secrets.OpenCache(secrets.CacheConfig{
		Path: m.store.path(fileSecrets), HostKey: m.self.Identity.Credentials().KeyPEM, Fetch: s.vault.FetchValues, Logger: m.log,
		MasksPath: m.store.path(fileMasks), HasOutput: func(app string) bool { return outputs != nil && len(outputs.Copies(app)) > 0 },
	})
	return err
}

func (s *secretParts) services() []service {
	return []service{{"secrets", s.cache.Run}, {"keys of secrets", s.vault.Run}}
}
