package copies

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/reflexes/senses"
)

// secretValueMarker returns the marker that stands for ${secret.NAME.value} in a spec. The value itself stays out of the spec's
// command and variables, because drivers record those.
func (f *placeholderFiller) secretValueMarker(name string) (string, error) {
	version := f.assignment.app.Secrets[name].Version
	if value, _ := f.secretValue(name); !isValidEnvValue(value) { // fillSecrets reports a missing secret
		return "", fmt.Errorf("v%d is not plain text of at most %d bytes; use its file, %s", version, intent.MaxWord, intent.SecretPath(name))
	}
	return workload.SecretPlaceholder(name), nil
}

// moveSecretEnvToSecrets moves the environment variables that contain a secret's marker from the spec's Env to its Secrets.
func moveSecretEnvToSecrets(spec *workload.Spec) {
	for _, name := range slices.Sorted(maps.Keys(spec.Env)) {
		if text := spec.Env[name]; workload.HasSecretPlaceholder(text) {
			spec.Secrets = append(spec.Secrets, workload.Secret{Env: name, Value: []byte(spec.ExpandSecrets(text))})
			delete(spec.Env, name)
		}
	}
}

// newProbe builds the probe for a health check, replacing secret placeholders in the URL path and headers with their values.
// Error messages do not reveal those values.
func newProbe(spec workload.Spec, check intent.Check, target senses.Target) (senses.Probe, error) {
	marked := check.Path
	check.Path, check.Headers = spec.ExpandSecrets(marked), maps.Clone(check.Headers)
	for name, text := range check.Headers { // order does not matter
		check.Headers[name] = spec.ExpandSecrets(text)
	}
	run, err := senses.NewProbe(check, target)
	if !workload.HasSecretPlaceholder(marked) {
		return run, err
	}

	shown := workload.ReplaceSecretPlaceholders(marked, func(name string) string { return "[secret " + name + "]" })
	if err != nil {
		return nil, fmt.Errorf("probe path %q: with its secrets it is no path of a URL; send them in check.headers", shown)
	}
	return func(ctx context.Context) error {
		if err := run(ctx); err != nil {
			return errors.New(strings.ReplaceAll(err.Error(), check.Path, shown))
		}
		return nil
	}, nil
}
