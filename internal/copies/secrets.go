package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"unicode"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/packages/appfiles"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// Secrets provides the values of the secrets that the assignments name. No method blocks.
type Secrets interface {
	// Get returns a value, or nil while the host does not have it. It returns an error if the
	// mesh cannot provide the value.
	Get(name string, version int) ([]byte, error)
	// Changed returns a channel that is closed when Get may return a different result.
	Changed() <-chan struct{}
	// Redact returns text with the values of an app's secrets masked.
	Redact(app, text string) string
}

// noSecrets is the Secrets of a host that cannot give secrets to copies.
type noSecrets struct{}

func (noSecrets) Get(string, int) ([]byte, error) { return nil, errNoSecrets }
func (noSecrets) Changed() <-chan struct{}        { return nil }
func (noSecrets) Redact(_, text string) string    { return text }

var errNoSecrets = errors.New("this host cannot give secrets to copies")

// secretsDir returns the directory of the copy's secrets.
func (f *placeholderFiller) secretsDir() (string, error) {
	d, ok := f.cfg.Driver.(workload.SecretsDriver)
	if !ok {
		return "", errNoSecrets
	}
	return d.SecretFiles().Dir(f.assignment.id)
}

// secretValue returns the value of the secret that the app declares under name, or nil while the host does not have it.
func (f *placeholderFiller) secretValue(name string) ([]byte, error) {
	use := f.assignment.app.Secrets[name]
	return f.cfg.Secrets.Get(state.StoredSecret(name, use), use.Version)
}

// fillSecrets adds the values of the app's secrets to the copy's spec. If one has not arrived yet, it records that the copy
// must wait.
func (f *placeholderFiller) fillSecrets() {
	assigned := f.assignment
	if assigned.spec.Secrets, assigned.secretLost = nil, false; len(assigned.app.Secrets) == 0 {
		return
	}

	dir, err := f.secretsDir()
	assigned.spec.Settings.NoCore, f.err = true, cmp.Or(f.err, err)
	if _, declared := assigned.spec.Env[syntax.SecretsDirEnv]; !declared {
		assigned.spec.Env[syntax.SecretsDirEnv] = dir
	}
	defer moveSecretEnvToSecrets(&assigned.spec)

	for _, name := range slices.Sorted(maps.Keys(assigned.app.Secrets)) {
		use := assigned.app.Secrets[name]
		value, err := f.secretValue(name)
		switch {
		case err != nil:
			assigned.unfilledReason, assigned.secretLost = err.Error(), true
		case value == nil:
			assigned.unfilledReason = cmp.Or(assigned.unfilledReason, fmt.Sprintf("waits for secret %s v%d from a voter", state.StoredSecret(name, use), use.Version))
		case use.Env != "" && !isValidEnvValue(value):
			f.err = cmp.Or(f.err, fmt.Errorf("put secret %s v%d into the variable %s: the value is not plain text of at most %d bytes; leave env out and read the file",
				name, use.Version, use.Env, intent.MaxWord))
		default:
			assigned.spec.Secrets = append(assigned.spec.Secrets, workload.Secret{Name: name, Env: use.Env, Value: value})
		}
	}
}

// isValidEnvValue reports whether both the process driver and the systemd driver can pass a value in an environment variable.
func isValidEnvValue(value []byte) bool {
	control := func(r rune) bool { return r <= unicode.MaxASCII && unicode.IsControl(r) && r != '\t' && r != '\n' }
	return len(value) <= intent.MaxWord && utf8.Valid(value) && !strings.ContainsFunc(string(value), control)
}

// secretFiles manages the files that hold one copy's secrets. It belongs to the runner's goroutine.
type secretFiles struct {
	cfg   *Config
	id    workload.CopyID
	exist bool // secret files of the copy may exist
	// reserved keeps the secrets directory even if the app has no secrets. The app's declared files rely on that directory,
	// and on the uid that is allocated with it.
	reserved bool
	// holdsUser does the same for the uid that may read the copy's package.
	holdsUser bool
	written   []workload.Secret // the secrets that this agent process last wrote to the files
}

// write brings the files in line with spec. A fast restart skips files that are known to be right.
func (s *secretFiles) write(ctx context.Context, spec workload.Spec, fastRestart bool) error {
	d, ok := s.cfg.Driver.(workload.SecretsDriver)
	switch {
	case !ok || len(spec.Secrets) == 0 && !s.reserved && !s.holdsUser:
		s.remove(ctx)
		return nil
	case fastRestart && workload.EqualSecrets(s.written, spec.Secrets):
		return nil
	}
	if len(spec.Secrets) > 0 {
		if err := s.cfg.SaveMasks(); err != nil { // a full disk must not keep a copy from starting
			s.cfg.Logger.Warn("save the masks of secrets: the journal may get new values", "copy", s.id.String(), "error", err)
		}
	}

	s.exist, s.written = true, nil
	if err := d.SecretFiles().Write(ctx, spec); err != nil {
		return err
	}
	s.written = spec.Secrets
	return nil
}

// reserveUser returns the copy's user, whose id no other app gets until remove is called. It also returns the in-memory
// directory for files that hold secrets, which is "" if the driver has none.
func (s *secretFiles) reserveUser(ctx context.Context, spec workload.Spec) (appfiles.FilesDir, appfiles.Owner, error) {
	if d, ok := s.cfg.Driver.(workload.SecretsDriver); ok {
		if keeper, ok := d.SecretFiles().(workload.SecretFilesDirReserver); ok {
			s.exist = true
			dir, uid, gid, err := keeper.ReserveFiles(ctx, spec)
			return appfiles.FilesDir(dir), appfiles.Owner{UID: uid, GID: gid}, err
		}
	}
	return "", appfiles.Owner{UID: os.Geteuid(), GID: os.Getegid()}, nil
}

// remove removes the files of a copy that does not run.
func (s *secretFiles) remove(ctx context.Context) {
	if !s.exist {
		return
	}
	err := s.cfg.Driver.(workload.SecretsDriver).SecretFiles().Remove(ctx, s.id)
	if s.exist, s.written = err != nil, nil; err != nil && ctx.Err() == nil {
		s.cfg.Logger.Warn("remove the secrets of a copy", "copy", s.id.String(), "error", err)
	}
}

// adoptSecrets removes the secrets of copies that ended while no agent ran. It returns the
// running copies that have some.
func adoptSecrets(ctx context.Context, cfg *Config, running []workload.Handle) map[workload.CopyID]bool {
	d, ok := cfg.Driver.(workload.SecretsDriver)
	if !ok {
		return map[workload.CopyID]bool{}
	}
	runs, kept := map[workload.CopyID]bool{}, map[workload.CopyID]bool{}
	for _, h := range running {
		runs[h.Instance().Spec.ID] = true
	}
	for _, id := range d.SecretFiles().List() {
		if kept[id] = runs[id]; !runs[id] {
			(&secretFiles{cfg: cfg, id: id, exist: true}).remove(ctx)
		}
	}
	return kept
}

// reloadCopy rewrites a running copy's secrets and configuration files without restarting it. It then sends SIGHUP, if
// requested.
func reloadCopy(ctx context.Context, r *runner, a workload.Reload) workload.Input {
	wasServing := r.published.st.Ready || r.published.unchecked // no lock is needed: only this goroutine writes the published state
	err := r.assignment.invalidErr
	if err == nil {
		err = r.writeFiles(ctx, true)
	}
	if err == nil {
		err = r.secrets.write(ctx, r.assignment.spec, false)
	}
	if err == nil && a.Signal {
		if err = r.signal(syscall.SIGHUP); errors.Is(err, errBeforeRuns) { // the command reads the new files when it begins
			err, a.Signal = nil, false
		}
	}

	if err != nil {
		return workload.Reloaded{Err: err}
	}

	r.net.version = r.assignment.target.Version
	r.checks.resetForNewInstance(ctx)
	r.checks.makeProbes(r.assignment)
	r.m.mu.Lock()
	// The reload resets the health checks. If the copy was serving traffic, mark it as "not checked yet", which keeps it in
	// load balancing until a check fails.
	r.published.unchecked = wasServing
	r.m.mu.Unlock()
	return workload.Reloaded{Signalled: a.Signal}
}

// secretsOf returns the secrets to pass to an exec command in a running copy. It takes them from the assignment where
// possible. The process's own spec lacks the current values after an agent restart or a reload.
func (m *Manager) secretsOf(running workload.Spec) []workload.Secret {
	m.mu.Lock()
	o, ok := m.assignments[running.ID]
	m.mu.Unlock()
	if !ok || o.target.Generation != running.Generation {
		return running.Secrets
	}
	return o.withPlaceholdersFilled(&m.cfg).spec.Secrets
}
