package workloadtest

import (
	"context"
	"maps"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// WrongSecret is the value with which the check "login" of the in-memory driver fails.
const WrongSecret = "wrong-value"

func (p *proc) logsIn() bool {
	return len(p.loaded) > 0 && !slices.ContainsFunc(p.loaded, func(s workload.Secret) bool { return string(s.Value) == WrongSecret })
}

// SecretView describes one secret of a copy.
type SecretView struct {
	File    string // the content of its file; empty: there is none
	Loaded  string // the value that the running copy has read
	Hangups int    // how often that copy got SIGHUP
}

// Secret returns the state of a copy's secret.
func (h *Host) Secret(id workload.CopyID, name string) (v SecretView) {
	h.mu.Lock()
	defer h.mu.Unlock()
	value := func(secrets []workload.Secret) string {
		if i := slices.IndexFunc(secrets, func(s workload.Secret) bool { return s.Name == name }); i >= 0 {
			return string(secrets[i].Value)
		}
		return ""
	}
	if p := h.procs[id]; p != nil {
		v.Loaded, v.Hangups = value(p.loaded), p.hangups
	}
	v.File = value(h.secrets[id])
	return v
}

// SecretFiles implements workload.SecretsDriver.
func (m *Memory) SecretFiles() workload.SecretFiles { return memorySecrets{m.host} }

type memorySecrets struct{ host *Host }

func (memorySecrets) Dir(id workload.CopyID) (string, error) { return "/secrets/" + id.String(), nil }

func (s memorySecrets) Write(_ context.Context, spec workload.Spec) error {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	s.host.secrets[spec.ID] = spec.Secrets
	return nil
}

func (s memorySecrets) Remove(_ context.Context, id workload.CopyID) error {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	delete(s.host.secrets, id)
	return nil
}

func (s memorySecrets) List() []workload.CopyID {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	return slices.Collect(maps.Keys(s.host.secrets))
}
