package syntax

import (
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// projectForm is the form of a project's name with underscores, which Compose allows.
var projectForm = lazyregexp.New(`^[a-z0-9][a-z0-9_-]{0,127}$`)

// CheckProject validates the name of a project.
func CheckProject(name string) error {
	if strings.Contains(name, "_") && projectForm().MatchString(name) {
		return nil
	}
	return CheckName(name)
}

// CheckQualifiedName validates a name by which a declaration refers to an app or a secret: NAME, PROJECT/NAME, or /NAME
// for one that is in no project. The client replaces the last two forms before the leader gets them.
func CheckQualifiedName(s string) error {
	project, name, qualified := strings.Cut(s, "/")
	if !qualified {
		return CheckName(s)
	}
	if project != "" && CheckProject(project) != nil || CheckName(name) != nil {
		return fmt.Errorf("%s is not a name: write NAME, PROJECT/NAME or /NAME, with a-z, 0-9 and '-'", Quote(s))
	}
	return nil
}
