package intent

// WritesData reports whether a copy can write to a volume (its own or another app's) or to a mounted path of its host.
func (a App) WritesData() bool {
	for _, v := range a.Volumes {
		if !v.ReadOnly {
			return true
		}
	}
	for _, m := range a.Mounts {
		if !m.ReadOnly {
			return true
		}
	}
	return false
}

// PrivateVolume returns the first volume whose files only one copy can see, or "".
func (a App) PrivateVolume() string {
	for _, name := range a.OwnVolumes() {
		if v := a.Volumes[name]; !v.Shared || v.Path == "" {
			return name
		}
	}
	return ""
}

// HasHealthcheck reports whether the app looks like a Compose service with a healthcheck. Advice about such an app uses
// the names of Compose keys.
func (a App) HasHealthcheck() bool {
	return a.Service != "" && len(a.Checks) == 1+len(a.SelectedPorts()) && a.Checks[0].Type == CheckExec && a.Checks[0].Live != nil && !*a.Checks[0].Live
}

// StartPeriodKey is the key of Compose that raises both Check.Grace and Update.Deadline.
const StartPeriodKey = "healthcheck.start_period"

// warnIfStartFirstIgnored warns that update.order = "start-first" has no effect if the app has an unshared volume: the old
// copy must then stop first. This is not an error, because the volume may come from the image's VOLUME instruction rather
// than from the user.
func warnIfStartFirstIgnored(f field, a App) {
	if name := a.PrivateVolume(); name != "" && a.Update.Order == OrderStartFirst {
		f.at("update.order").fail("an update still stops the old copy first, because volume %s is not shared at a path", quote(name))
	}
}

// checkMinReady validates Update.MinReady. A rollback keeps that setting but reverts others, such as the command. The check
// must not depend on those, or a rollback could make the app invalid.
func (a App) checkMinReady(f field) {
	switch minReady := a.Update.MinReady; {
	case minReady <= 0 || a.PerHost:
		f.checkRange(minReady, 0, MaxCopies)
	case a.Kind() != KindReplicated:
		f.fail("an app with %s has no other copy to keep ready; remove min_ready", a.Kind())
	case a.Copies() > 0 && minReady >= a.Copies():
		f.fail("%d with a count of %d lets no copy stop for an update; keep min_ready below the count", minReady, a.Copies())
	}
}
