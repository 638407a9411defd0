package intent

import "github.com/ganglion-mesh/ganglion/internal/spec/syntax"

// PrivateVolume returns the first volume whose files only one copy can see, or "".
func (a App) PrivateVolume() string {
	for _, name := range a.OwnVolumes() {
		if v := a.Volumes[name]; !v.Shared || v.Path == "" {
			return name
		}
	}
	return ""
}

// warnIfStartFirstIgnored warns that update.order = "start-first" has no effect if the app has an unshared volume: the old
// copy must then stop first. This is not an error, because the volume may come from the image's VOLUME instruction rather
// than from the user.
func warnIfStartFirstIgnored(f field, a App) {
	if name := a.PrivateVolume(); name != "" && a.Update.Order == OrderStartFirst {
		f.at("update.order").fail("an update still stops the old copy first, because volume %s is not shared at a path", syntax.Quote(name))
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
