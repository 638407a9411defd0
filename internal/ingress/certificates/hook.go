package certificates

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	"github.com/ganglion-mesh/ganglion/internal/workload/hook"
)

const (
	hookTimeout = time.Minute // timeout of one run of the DNS hook
	// cancelledCleanupTimeout limits how long the DNS hook may take to remove its TXT record after an order is cancelled. It
	// is short because a leader that steps down waits for this cleanup.
	cancelledCleanupTimeout = 2 * time.Second
	maxHookOutput           = 64 << 10
)

// dnsHook solves DNS-01 with a user's command.
type dnsHook struct {
	cfg    Config
	spec   intent.DNSHook
	env    []string
	values map[string]string // the secrets' values by name, to mask them in the hook's output
}

// hookError is a failure of the DNS hook, worded for ganglion status.
type hookError string

func (e hookError) Error() string { return string(e) }

func (cfg Config) newHook(ctx context.Context, state *state.State, spec *intent.DNSHook) (*dnsHook, error) {
	switch {
	case spec == nil:
		return nil, errors.New("a wildcard needs a DNS hook; declare dns_hook in the ingress block")
	case !cfg.AllowRun:
		return nil, fmt.Errorf("the leader %s may not run the DNS hook; set allow_run = true on all voters, in agent.hcl or by host \"*\" { allow_run = true }",
			cfg.Host)
	}
	h := &dnsHook{cfg: cfg, spec: *spec, values: map[string]string{}}
	for _, variable := range slices.Sorted(maps.Keys(spec.Secrets)) {
		ref := currentSecretRef(state, spec.Secrets[variable])
		value, err := cfg.Vault.Open(ctx, state, ref.Name, ref.Version)
		if err != nil {
			return nil, fmt.Errorf("run the DNS hook: %w", err)
		}
		h.env, h.values[ref.Name] = append(h.env, variable+"="+string(value)), string(value)
	}
	return h, nil
}

// Present implements acmez.Solver.
func (h *dnsHook) Present(ctx context.Context, c acme.Challenge) error {
	if err := h.run(ctx, "present", c); err != nil {
		return err
	}
	sleep.For(ctx, h.spec.Wait.Std())
	return ctx.Err()
}

// CleanUp implements acmez.Solver.
func (h *dnsHook) CleanUp(ctx context.Context, c acme.Challenge) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), cancelledCleanupTimeout)
		defer cancel()
	}
	err := h.run(ctx, "cleanup", c)
	if err != nil {
		h.cfg.Logger.Warn("remove the TXT record of an order", "error", err)
	}
	return err
}

func (h *dnsHook) run(ctx context.Context, verb string, c acme.Challenge) error {
	out, err := hook.Run(ctx, hook.Command{
		Name: h.cfg.HookTag, Argv: slices.Concat(h.spec.Command, []string{verb, c.DNS01TXTRecordName() + ".", c.DNS01KeyAuthorization()}),
		Env: h.env, Timeout: hookTimeout, Output: maxHookOutput, Errors: true, Strict: true,
	})
	if err == nil {
		return nil
	}
	why := fmt.Sprintf("the DNS hook has failed at %s on %s: %s; it must work on all voters", verb, h.cfg.Host, sanitizeLine(err.Error()))
	// in truncated output, a partial secret would not be masked
	if output := sanitizeLine(maskSecrets(string(out), h.values)); output != "" && !errors.Is(err, hook.ErrTooMuch) {
		why += " (" + output + ")"
	}
	return hookError(why)
}

// maskSecrets replaces each line of each secret value in text with the secret's name, the longest lines first.
func maskSecrets(text string, values map[string]string) string {
	var pairs [][]string
	for name, value := range values {
		for line := range strings.Lines(value) {
			if line = strings.TrimSpace(line); line != "" {
				pairs = append(pairs, []string{line, "[secret " + name + "]"})
			}
		}
	}
	slices.SortFunc(pairs, func(a, b []string) int { return cmp.Or(len(b[0])-len(a[0]), slices.Compare(a, b)) })
	return strings.NewReplacer(slices.Concat(pairs...)...).Replace(text)
}
