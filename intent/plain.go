package intent

import (
	"maps"
	"slices"
)

// WithoutDefaults is the inverse of Normalize: it clears each field that is at its default, as well as the versions of
// secrets and the layers of images. The result is the declarations as people write them. The receiver is not changed.
func (in Intents) WithoutDefaults() Intents {
	for _, k := range kinds {
		k.clearDefaults(&in)
	}
	return in
}

func (a App) withoutDefaults() App {
	a = a.WithDefaults()
	defaults := App{}.WithDefaults()
	if a.Count != nil && *a.Count == *defaults.Count {
		a.Count = nil
	}

	a.Checks = slices.Clone(a.Checks)
	for i := range a.Checks {
		a.Checks[i] = a.Checks[i].withoutDefaults(onlyPort(a.ListenPorts()))
	}
	a.Volumes = maps.Clone(a.Volumes)
	for name, v := range a.Volumes {
		clearDefault(&v.OnLoss, OnLossWait)
		v.Mirror, v.Backup = mapPointer(v.Mirror, Mirror.withoutDefaults), mapPointer(v.Backup, Backup.withoutDefaults)
		a.Volumes[name] = v
	}
	a.Secrets = mapSecrets(a.Secrets, func(s *Secret) {
		clearDefault(&s.OnChange, OnChangeRestart)
		s.Version = 0
	})

	clearDefault(&a.Restart.Limit, defaults.Restart.Limit)
	clearDefault(&a.Restart.Window, defaults.Restart.Window)
	clearDefault(&a.Restart.BackoffMax, defaults.Restart.BackoffMax)
	clearDefault(&a.Update.Strategy, defaults.Update.Strategy)
	clearDefault(&a.Update.Parallel, defaults.Update.Parallel)
	clearDefault(&a.Update.HealthyFor, defaults.Update.HealthyFor)
	clearDefault(&a.Update.Deadline, defaults.Update.Deadline)
	clearDefault(&a.Disconnect.Policy, a.defaultDisconnectPolicy())
	clearDefault(&a.Disconnect.Grace, defaults.Disconnect.Grace)

	if a.Run.Layers = nil; a.Run.Image == "" && a.Run.Build == nil { // only without an image: an image may have a default signal of its own
		clearDefault(&a.Stop.Signal, defaults.Stop.Signal)
	}
	clearDefault(&a.Stop.Grace, defaults.Stop.Grace)
	a.Reflexes, a.Routes = mapSlice(a.Reflexes, Reflex.withoutDefaults), a.mapRoutes(Route.withoutDefaults)
	return a
}

func (c Check) withoutDefaults(onlyPort string) Check {
	defaults := Check{Type: c.Type, Selects: c.Selects}.withDefaults(onlyPort)
	clearDefault(&c.Path, defaults.Path)
	clearDefault(&c.Port, defaults.Port)
	clearDefault(&c.Every, defaults.Every)
	clearDefault(&c.Timeout, defaults.Timeout)
	clearDefault(&c.Grace, defaults.Grace)
	clearDefault(&c.Failures, defaults.Failures)
	if c.Live != nil && defaults.Live != nil && *c.Live == *defaults.Live {
		c.Live = nil
	}
	return c
}

func (r Reflex) withoutDefaults() Reflex {
	clearDefault(&r.Mode, ModeEnforce)
	return r
}

// clearDefault sets *v to zero if it equals the default. It undoes setDefault.
func clearDefault[T comparable](v *T, defaultValue T) {
	var zero T
	if *v == defaultValue {
		*v = zero
	}
}
