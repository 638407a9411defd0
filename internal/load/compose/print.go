package compose

import (
	"bytes"
	"fmt"
	"path"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/compose/model"
)

const hclHeader = `# Converted from a Compose project. The comments above an app say what is left to do.
# Keep this file in the project's directory, and apply it with --set %s.
`

// printHCL returns the apps as HCL, each below its notes.
func (p *project) printHCL(notes []Note) ([]byte, error) {
	out := bytes.NewBufferString(fmt.Sprintf(hclHeader, textfile.Escaped(p.Set)))
	comment := func(app string) {
		for len(notes) > 0 && notes[0].App == app {
			writeComment(out, notes[0])
			notes = notes[1:]
		}
	}
	comment("")

	for _, s := range p.services {
		text, err := hcl.Print(intent.Intents{Apps: []intent.App{s.app}})
		if err != nil {
			return nil, refuse(s.source.Pos, "service %s: %v", quote(s.source.Key), err)
		}
		out.WriteByte('\n')
		comment(s.app.Name)
		if out.Write(text); out.Len() > intent.MaxSpec {
			return nil, tooLargeError()
		}
	}

	if !p.otherIntents.Empty() {
		text, err := hcl.Print(p.otherIntents)
		if err != nil {
			return nil, refuse(p.model.Root.Get(model.Extension).Pos, "%s: %v", model.Extension, err)
		}
		out.WriteString("\n" + string(text))
	}
	return out.Bytes(), nil
}

func tooLargeError() error {
	return refuse(model.Pos{}, "the apps would have more than %s; split the project", bytesize.Binary(intent.MaxSpec))
}

func writeComment(out *bytes.Buffer, n Note) {
	if n.Line > 0 {
		n.Text = fmt.Sprintf("%s:%d: %s", textfile.Escaped(path.Base(n.File)), n.Line, n.Text)
	}
	out.WriteString(textfile.Comment(n.Text))
}
