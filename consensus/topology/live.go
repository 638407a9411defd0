package topology

import (
	"fmt"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
)

// Pin maps the name of an image or package to a fixed digest, like an entry in a lock file. A live
// program can then use that name in the apps that it generates.
type Pin struct {
	Source string              `json:"source"` // the image or package name, in the format of intent.Run.Source
	Digest string              `json:"digest"`
	Layers map[string][]string `json:"layers,omitempty"` // digests of the layers, if Source names a container image
}

// LiveChange describes how a live program added, changed or removed one declaration, such as an app.
type LiveChange struct {
	Op      string   `json:"op"`   // intent.OpAdd, OpChange or OpRemove
	Kind    string   `json:"kind"` // kind of declaration, such as intent.ChangeApp
	Name    string   `json:"name"`
	From    int      `json:"from,omitempty"` // From and To are the app's count before and after the change
	To      int      `json:"to,omitempty"`
	Fields  []string `json:"fields,omitempty"` // the first few changed fields, other than the count
	Because string   `json:"because,omitempty"`
}

// String describes the change without its subject: "raised the count to 9: jobs_waiting was 912".
func (c LiveChange) String() string {
	var parts []string
	switch {
	case c.Op == intent.OpAdd && c.To > 1:
		parts = append(parts, fmt.Sprintf("added it with %d copies", c.To))
	case c.Op == intent.OpAdd:
		parts = append(parts, "added it")
	case c.Op == intent.OpRemove:
		parts = append(parts, "removed it")
	case c.To > c.From:
		parts = append(parts, fmt.Sprintf("raised the count to %d", c.To))
	case c.To < c.From:
		parts = append(parts, fmt.Sprintf("lowered the count to %d", c.To))
	}
	if len(c.Fields) > 0 {
		parts = append(parts, "changed "+strings.Join(c.Fields, ", "))
	}
	return strings.TrimSuffix(strings.Join(parts, " and ")+": "+c.Because, ": ")
}
