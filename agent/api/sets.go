package api

import "github.com/ganglion-mesh/ganglion/intent"

// Sets is the answer of GET /v1/sets.
type Sets struct {
	Apps []SetApp `json:"apps"` // the apps with their sets, sorted by app name
	// Partial lists the sets of those apps that also have apps which the caller's token does not cover.
	Partial []string `json:"partial,omitempty"`

	// The following fields describe the mesh's capabilities, which decide how a Compose project is run. Only the leader
	// fills them in, and only if the request asks for them with the query parameter able=true.
	Level       uint `json:"level,omitempty"`        // the highest mesh level that all voters support
	OwnNetworks bool `json:"own_networks,omitempty"` // whether any host can give a copy its own network
	Dev         bool `json:"dev,omitempty"`          // whether the mesh was created by ganglion dev

	// An apply reads these with the same request. The leader fills them in for deployed=true and images=true.
	Deployed *Deployed `json:"deployed,omitempty"`
	Images   *Images   `json:"images,omitempty"`
}

// Deployed describes the apps and secrets that a mesh has.
type Deployed struct {
	Apps       []DeployedApp     `json:"apps"`
	SecretSets map[string]string `json:"secret_sets"` // the set of each secret; "" if it has none
}

// DeployedApp is a declared app.
type DeployedApp struct {
	Spec       intent.App `json:"spec"`
	Stopped    bool       `json:"stopped,omitempty"`
	AwaitsData bool       `json:"awaits_data,omitempty"` // the app is stopped until its first files are copied
	Worked     bool       `json:"worked,omitempty"`      // a rollout in its history has succeeded
}

// SetApp says which project an app belongs to, and its service name there. A project, or "set", is a group of apps that are
// applied together, as with Compose.
type SetApp struct {
	App     string `json:"app"`
	Set     string `json:"set,omitempty"`
	Service string `json:"service,omitempty"`
}

// SetRollbackRequest is the body of POST /v1/sets/{set}/rollback; it may be absent.
type SetRollbackRequest struct {
	RollbackRequest      // applies to each app; To must be empty
	DryRun          bool `json:"dry_run,omitempty"` // only check the rollback, and describe it
	// Release is the number of the release to return to. The default is the last good one before the present release.
	Release int `json:"release,omitempty"`
}

// SetRollbackResponse describes the rollback of a project. Apps and Secrets are empty if nothing is left to undo.
type SetRollbackResponse struct {
	Apps    []AppRollback  `json:"apps"`              // each app is listed before the apps that it needs
	Secrets map[string]int `json:"secrets,omitempty"` // the version of the value to which each secret returns
	Kept    []KeptVersion  `json:"kept,omitempty"`    // the apps that differ from that release, and do not go back
	Pruned  []string       `json:"pruned,omitempty"`  // the services that were pruned since, and do not return
	Risks   []Risk         `json:"risks,omitempty"`   // the accepted risks of the project as a whole; each app has its own too
	// RollbackTo is the release to which the project returns, and Release the number of the rollback itself. Both are 0 for a
	// project without releases. Release is also 0 if nothing has changed.
	RollbackTo int `json:"rollback_to,omitempty"`
	Release    int `json:"release,omitempty"`
}

// AppRollback is the rollback of one app of a set.
type AppRollback struct {
	App string `json:"app"`
	RollbackResponse
}

// KeptVersion names an app that keeps its version in the rollback of its set.
type KeptVersion struct {
	App string     `json:"app"`
	Why KeptReason `json:"why"`
}

// KeptReason says why an app keeps its version.
type KeptReason string

// The reasons of a KeptVersion.
const (
	KeptOneShot     KeptReason = "once"         // a rollback would run the job again
	KeptNoEarlier   KeptReason = "no_earlier"   // the app is newer than that release
	KeptOnlyVolumes KeptReason = "only_volumes" // the earlier version only kept a volume for other services
)

// String describes the app and the reason for users.
func (k KeptVersion) String() string {
	switch k.Why {
	case KeptOneShot:
		return "job " + k.App + " keeps its new version; to run the earlier one, use ganglion rollback " + k.App
	case KeptOnlyVolumes:
		return k.App + " keeps its version: before, it only kept a volume for other services"
	case KeptNoEarlier:
		return k.App + " keeps its version: it was added after that release"
	}
	return k.App + " keeps its version"
}

// SetMoveRequest is the body of POST /v1/sets/{set}/move.
type SetMoveRequest struct {
	Host string `json:"host"`
}

// SetMoveResponse lists the moves that have begun. One copy stands for a whole group.
type SetMoveResponse struct {
	Copies []MoveResponse `json:"copies"`
}

// SetRecoverRequest is the body of POST /v1/sets/{set}/recover.
type SetRecoverRequest struct {
	Host string `json:"host"`
	// Copies are the copies of a dry run that the user has agreed to. If it is set, the leader refuses to recover any others.
	Copies []string `json:"copies,omitempty"`
	DryRun bool     `json:"dry_run,omitempty"` // only check the recovery, and describe it
}

// SetRecoverResponse describes the start of a set's copies from their mirrors.
type SetRecoverResponse struct {
	Copies []RecoverResponse `json:"copies"`         // one copy stands for a whole group
	Down   []CopyLeftDown    `json:"down,omitempty"` // the other copies whose data is on a host that is off
}

// CopyLeftDown names a copy that does not start with its set.
type CopyLeftDown struct {
	Copy string `json:"copy"`
	Why  string `json:"why"` // the cause and the remedies, for users
}

// String describes the copy and the cause for users.
func (c CopyLeftDown) String() string { return c.Copy + " stays down: " + c.Why }
