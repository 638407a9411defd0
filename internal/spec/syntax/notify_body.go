package syntax

import (
	"fmt"
	"slices"
	"strings"
)

// The placeholders in the body of a Notify.
const (
	PlaceholderNotifyText  = "notify.text"  // the whole message
	PlaceholderNotifyTitle = "notify.title" // the first line of the message
	PlaceholderNotifyState = "notify.state" // critical, warning, resolved, test or alive
	PlaceholderNotifyMesh  = "notify.mesh"
)

// CheckNotifyPlaceholder returns an error unless ${name} is a valid placeholder in Notify.Body.
func CheckNotifyPlaceholder(name string) error {
	names := []string{PlaceholderNotifyText, PlaceholderNotifyTitle, PlaceholderNotifyState, PlaceholderNotifyMesh}
	if slices.Contains(names, name) {
		return nil
	}
	return fmt.Errorf("unknown placeholder %s: the body of a notify has ${%s}", Quote("${"+name+"}"), strings.Join(names, "}, ${"))
}
