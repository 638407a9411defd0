package image

import (
	"github.com/ganglion-mesh/ganglion/intent"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use CheckAppCanStart.
func Check(app intent.App, c Config, t *Tree) error { return CheckAppCanStart(app, c, t) }
