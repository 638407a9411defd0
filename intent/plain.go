package intent

import (
	"maps"
	"slices"
)

// WithoutDefaults returns in with every field cleared that Normalize would fill with
// the value that it has: the declarations as people write them, without the versions of secrets and
// the layers of images. It does not change in.
func (in Intents) WithoutDefaults() Intents {
	for _, k := range kinds {
		k.simplify(&in)
	}
	return in
}

func (a App) withoutDefaults() App {
	a = a.WithDefaults()
	plain := App{}.WithDefaults()
	if a.Count != nil && *a.Count == *plain.Count {
		a.Count = nil
	}
	a.Checks = slices.Clone(a.Checks)
	for i := range a.Checks {
		a.Checks[i] = a.Checks[i].withoutDefaults(onlyPort(a.ListenPorts()))
	}
	a.Volumes = maps.Clone(a.Volumes)
	for name, v := range a.Volumes {
		unless(&v.OnLoss, OnLossWait)
		v.Mirror, v.Backup = mapped(v.Mirror, Mirror.withoutDefaults), mapped(v.Backup, Backup.withoutDefaults)
		a.Volumes[name] = v
	}
	a.Secrets = mapSecrets(a.Secrets, func(s *Secret) {
		unless(&s.OnChange, OnChangeRestart)
		s.Version = 0
	})
	unless(&a.Restart.Limit, plain.Restart.Limit)
	unless(&a.Restart.Window, plain.Restart.Window)
	unless(&a.Restart.BackoffMax, plain.Restart.BackoffMax)
	unless(&a.Update.Strategy, plain.Update.Strategy)
	unless(&a.Update.Parallel, plain.Update.Parallel)
	unless(&a.Update.HealthyFor, plain.Update.HealthyFor)
	unless(&a.Update.Deadline, plain.Update.Deadline)
	unless(&a.Update.OnFailure, plain.Update.OnFailure)
	unless(&a.Disconnect.Policy, plain.Disconnect.Policy)
	unless(&a.Disconnect.Grace, plain.Disconnect.Grace)
	if a.Run.Layers = nil; a.Run.Image == "" && a.Run.Build == nil { // the default of an image is not known here
		unless(&a.Stop.Signal, plain.Stop.Signal)
	}
	unless(&a.Stop.Grace, plain.Stop.Grace)
	a.Reflexes, a.Routes = each(a.Reflexes, Reflex.withoutDefaults), a.mapRoutes(Route.withoutDefaults)
	return a
}

func (c Check) withoutDefaults(onlyPort string) Check {
	plain := Check{Type: c.Type, Selects: c.Selects}.withDefaults(onlyPort)
	unless(&c.Path, plain.Path)
	unless(&c.Port, plain.Port)
	unless(&c.Every, plain.Every)
	unless(&c.Timeout, plain.Timeout)
	unless(&c.Grace, plain.Grace)
	unless(&c.Failures, plain.Failures)
	if c.Live != nil && plain.Live != nil && *c.Live == *plain.Live {
		c.Live = nil
	}
	return c
}

func (r Reflex) withoutDefaults() Reflex {
	unless(&r.Mode, ModeEnforce)
	return r
}

// unless clears v if it equals the default. It undoes orElse.
func unless[T comparable](v *T, otherwise T) {
	var zero T
	if *v == otherwise {
		*v = zero
	}
}
