package spec

import (
	"encoding/json"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// NotifyBody returns Body with each placeholder replaced by its entry in values. In a JSON body, the values are escaped
// for use inside a string.
func NotifyBody(n intent.Notify, values map[string]string) (string, error) {
	return syntax.ExpandWith(n.Body, syntax.CheckNotifyPlaceholder, func(name string) (string, error) {
		if !n.JSONBody() {
			return values[name], nil
		}
		quoted, err := json.Marshal(values[name])
		return string(quoted[1 : len(quoted)-1]), err
	})
}
