package events

import "strings"

// Kind describes one event of the catalogue.
type Kind struct {
	Type    string         // the event type without prefix, such as "app.started"
	Subject string         // form of its CloudEvents subject, "app/*/*"
	New     func() Payload // returns a pointer to a new, empty payload struct of this type
}

// Area is the first part of the type: host, app, rollout, ….
func (k Kind) Area() string { area, _, _ := strings.Cut(k.Type, "."); return area }

// What returns the part of the event type after the dot, such as "started" for "app.started".
func (k Kind) What() string { _, what, _ := strings.Cut(k.Type, "."); return what }

// newCatalogueEntry builds the catalogue entry for the payload struct T.
func newCatalogueEntry[T any, P interface {
	*T
	Payload
}](subject string) Kind {
	fresh := func() Payload { return P(new(T)) }
	return Kind{Type: fresh().EventType(), Subject: subject, New: fresh}
}

// Catalogue lists every event there is, in the order of EVENTS.md.
func Catalogue() []Kind {
	const (
		host, app, rollout = "host/*", "app/*/*", "rollout/*"
		reflex, leader     = "reflex/*/*", "leader/*"
		intent, freeze     = "intent/*", "freeze/*"
		mesh, user         = "mesh/*", "user/*/*"
		release            = "release/*"
	)
	return []Kind{
		newCatalogueEntry[HostJoined](host), newCatalogueEntry[HostSuspect](host), newCatalogueEntry[HostFailed](host),
		newCatalogueEntry[HostRecovered](host), newCatalogueEntry[HostLeft](host), newCatalogueEntry[HostDraining](host),
		newCatalogueEntry[HostDrained](host), newCatalogueEntry[HostUndrained](host), newCatalogueEntry[HostRemoved](host), newCatalogueEntry[HostVitals](host),
		newCatalogueEntry[HostBooted](host), newCatalogueEntry[HostPaused](host),
		newCatalogueEntry[HostDiskBlocked](host), newCatalogueEntry[HostDiskRecovered](host),
		newCatalogueEntry[HostCordoned](host), newCatalogueEntry[HostUncordoned](host),
		newCatalogueEntry[HostDiverted](host), newCatalogueEntry[HostUndiverted](host),
		newCatalogueEntry[HostCertificateRenewed](host), newCatalogueEntry[HostMaintenance](host),
		newCatalogueEntry[HostMaintenanceFailed](host), newCatalogueEntry[HostConfigured](host),

		newCatalogueEntry[AppPlaced](app), newCatalogueEntry[AppUnplaced](app), newCatalogueEntry[AppStarted](app),
		newCatalogueEntry[AppReady](app), newCatalogueEntry[AppUnhealthy](app), newCatalogueEntry[AppExited](app),
		newCatalogueEntry[AppRestarted](app), newCatalogueEntry[AppStopped](app), newCatalogueEntry[AppMoved](app),
		newCatalogueEntry[AppFenced](app), newCatalogueEntry[AppNeedsHuman](app), newCatalogueEntry[AppAfterTimeout](app),
		newCatalogueEntry[AppFilesKept](app), newCatalogueEntry[AppReloaded](app), newCatalogueEntry[AppDataRemoved](app), newCatalogueEntry[AppScratchDropped](app),
		newCatalogueEntry[AppDataDeleted](app),
		newCatalogueEntry[AppSelected](app), newCatalogueEntry[AppDeselected](app), newCatalogueEntry[AppDiverted](app), newCatalogueEntry[AppUndiverted](app),
		newCatalogueEntry[AppExec](app),
		newCatalogueEntry[AppFilesCopied](app),

		newCatalogueEntry[RolloutStarted](rollout), newCatalogueEntry[RolloutProgressed](rollout), newCatalogueEntry[RolloutDone](rollout),
		newCatalogueEntry[RolloutFailed](rollout), newCatalogueEntry[RolloutRolledback](rollout), newCatalogueEntry[RolloutHeld](rollout),
		newCatalogueEntry[ReleaseStarted](release), newCatalogueEntry[ReleaseEnded](release),

		newCatalogueEntry[ReflexFired](reflex), newCatalogueEntry[ReflexObserved](reflex), newCatalogueEntry[ReflexSuppressed](reflex),
		newCatalogueEntry[ReflexCleared](reflex), newCatalogueEntry[ReflexStaged](reflex), newCatalogueEntry[ReflexReverted](reflex),

		newCatalogueEntry[LeaderElected](leader), newCatalogueEntry[LeaderLost](leader),
		newCatalogueEntry[IntentApplied](intent), newCatalogueEntry[IntentRemoved](intent),
		newCatalogueEntry[FreezeFrozen](freeze), newCatalogueEntry[FreezeThawed](freeze),
		newCatalogueEntry[MeshChanged](mesh), newCatalogueEntry[MeshMissed](mesh),
		newCatalogueEntry[MeshCertificateIssued](mesh), newCatalogueEntry[MeshCertificateFailed](mesh),
		newCatalogueEntry[UserEmitted](user),
	}
}
