package spec

import "github.com/ganglion-mesh/ganglion/intent"

// MayEnd reports whether the app is no job, but a copy that exits with 0 is done.
func MayEnd(a intent.App) bool { return a.Restart.On == intent.RestartOnFailure || a.RunsOnce() }
