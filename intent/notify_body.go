package intent

import (
	"encoding/json"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// JSONBody reports whether Body is JSON, as opposed to plain text.
func (n Notify) JSONBody() bool {
	body := strings.TrimSpace(n.Body)
	return strings.HasPrefix(body, "{") || strings.HasPrefix(body, "[") && !strings.HasPrefix(body, "[$") && strings.HasSuffix(body, "]")
}

func (n Notify) checkBody(f field) {
	if len(n.Body) > syntax.MaxText {
		f.fail("want at most %d bytes", syntax.MaxText)
		return
	}
	// with x as the value, a placeholder outside of a string makes the JSON invalid
	sample, err := syntax.ExpandWith(n.Body, syntax.CheckNotifyPlaceholder, func(string) (string, error) { return "x", nil })
	if f.failIf(err); err == nil && n.JSONBody() {
		if err := json.Unmarshal([]byte(sample), new(json.RawMessage)); err != nil {
			f.fail("it begins like JSON, and is none: %v; a placeholder stands within a string", err)
		}
	}
}
