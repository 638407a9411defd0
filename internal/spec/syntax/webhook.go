package syntax

import (
	"fmt"
	"slices"
	"strings"
)

// The placeholders in the body of a webhook, besides PlaceholderHostName.
const (
	PlaceholderReflexName   = "reflex.name"
	PlaceholderReflexTarget = "reflex.target" // the target that the reflex fired for, such as "copy:web/2" or "host"
	PlaceholderReflexFacts  = "reflex.facts"  // the values that the condition read
	PlaceholderReflexResult = "reflex.result" // the result of the action before the webhook: "ok", or its error
)

// CheckBodyPlaceholder returns an error unless ${name} is a valid placeholder in the body of a reflex's webhook action.
func CheckBodyPlaceholder(name string) error {
	names := []string{PlaceholderHostName, PlaceholderReflexName, PlaceholderReflexTarget, PlaceholderReflexFacts, PlaceholderReflexResult}
	if slices.Contains(names, name) {
		return nil
	}
	return fmt.Errorf("unknown placeholder %s: the body of a webhook has ${%s}", Quote("${"+name+"}"), strings.Join(names, "}, ${"))
}
