package topology

import (
	"slices"

	"github.com/ganglion-mesh/ganglion/intent"
)

// The level of the mesh covers only voters. Any other host may run an earlier release, whose
// agent ignores the fields that it does not know. The scheduler keeps such apps off it.

// level4Field is computed once for all hosts, because HasLiteral encodes the whole spec.
func (n *need) level4Field() string {
	if n.level4 == nil {
		n.level4 = new(level4Field(n.spec))
	}
	return *n.level4
}

// level4Field returns the name of a field of spec that only an agent of level 4 carries out,
// or "".
func level4Field(spec intent.App) string {
	switch {
	case spec.Run.Timeout != 0:
		return "run.timeout"
	case spec.Run.Umask != "":
		return "run.umask"
	case spec.Run.OpenFiles != 0:
		return "run.open_files"
	case spec.Run.RuntimeDir != "":
		return "run.runtime_dir"
	case slices.ContainsFunc(spec.Checks, func(c intent.Check) bool { return c.Scheme != "" || len(c.Headers)+len(c.Status) > 0 }):
		return "scheme, headers or status of a check"
	case spec.Restart.Never:
		return "restart.limit = 0"
	case spec.HasLiteral():
		return "literal ${"
	}
	return ""
}
