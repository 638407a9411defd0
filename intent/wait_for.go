package intent

import (
	"path"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const (
	maxWaitFor  = 64
	maxUnitName = 255 // the limit of systemd
)

// unitForm matches the name of a unit that is no template.
var unitForm = lazyregexp.New(`^[\w:.\\-]+(?:@[\w:.@\\-]+)?\.(?:service|target|mount|automount|device|swap|socket|path|timer)$`)

func (a App) checkWaitFor(f field) {
	if len(a.WaitFor) > maxWaitFor {
		f.fail("%d entries; at most %d are allowed", len(a.WaitFor), maxWaitFor)
		return
	}
	for i, entry := range a.WaitFor {
		switch {
		case !path.IsAbs(entry):
			if len(entry) > maxUnitName || !unitForm().MatchString(entry) {
				f.item(i).fail("%s is neither a unit nor an absolute path; write \"remote-fs.target\" or \"/mnt/uploads\"", syntax.Quote(entry))
			}
		case checkMountPath(f.item(i), entry) && strings.Contains(entry+"/", "/../"):
			f.item(i).fail("%s has \"..\"; write %s", syntax.Quote(entry), syntax.Quote(path.Clean(entry)))
		}
	}
}
