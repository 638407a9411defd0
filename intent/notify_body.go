package intent

import (
	"encoding/json"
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
	return fmt.Errorf("unknown placeholder %s: the body of a notify has ${%s}", quote("${"+name+"}"), strings.Join(names, "}, ${"))
}

// JSONBody reports whether Body is JSON, as opposed to plain text.
func (n Notify) JSONBody() bool {
	body := strings.TrimSpace(n.Body)
	return strings.HasPrefix(body, "{") || strings.HasPrefix(body, "[") && !strings.HasPrefix(body, "[$") && strings.HasSuffix(body, "]")
}

// FilledBody returns Body with each placeholder replaced by its entry in values. In a JSON body, the values are escaped
// for use inside a string.
func (n Notify) FilledBody(values map[string]string) (string, error) {
	return expand(n.Body, CheckNotifyPlaceholder, func(name string) (string, error) {
		if !n.JSONBody() {
			return values[name], nil
		}
		quoted, err := json.Marshal(values[name])
		return string(quoted[1 : len(quoted)-1]), err
	})
}

func (n Notify) checkBody(f field) {
	if len(n.Body) > MaxText {
		f.fail("want at most %d bytes", MaxText)
		return
	}
	// with x as the value, a placeholder outside of a string makes the JSON invalid
	sample, err := expand(n.Body, CheckNotifyPlaceholder, func(string) (string, error) { return "x", nil })
	if f.failIf(err); err == nil && n.JSONBody() {
		if err := json.Unmarshal([]byte(sample), new(json.RawMessage)); err != nil {
			f.fail("it begins like JSON, and is none: %v; a placeholder stands within a string", err)
		}
	}
}
