package watch

import (
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/dashboard/overview"
)

// WhatIf asks the leader what the loss of hosts would do. It changes nothing.
func WhatIf(ctx context.Context, client *api.Client, hosts []string) (overview.WhatIf, error) {
	var apps []topology.AppStatus
	if err := client.Get(ctx, "/v1/status", nil, &apps); err != nil {
		return overview.WhatIf{}, err
	}
	return plan(ctx, client, apps, hosts)
}

func plan(ctx context.Context, client *api.Client, apps []topology.AppStatus, hosts []string) (overview.WhatIf, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var p topology.Preview
	if err := client.Post(ctx, "/v1/plan", nil, api.ApplyRequest{Lose: hosts}, &p); err != nil {
		return overview.WhatIf{}, err
	}
	return overview.Lose(apps, hosts, p), nil
}

// Why returns the events that led to the state of an app, a copy such as "web/2", or a host.
// Each cause stands before its effect.
func Why(ctx context.Context, client *api.Client, target string) ([]overview.Line, error) {
	name, query := splitTarget(target)
	var why api.Why
	if err := client.Get(ctx, "/v1/why/"+name, query, &why); err != nil {
		return nil, err
	}
	lines := make([]overview.Line, len(why.Events))
	for i, e := range why.Events {
		lines[i] = overview.NewLine(e)
	}
	return lines, nil
}

// maxOutputLine bounds the bytes of one OutputLine.
const maxOutputLine = 2000

// OutputLine is one line that a copy wrote, without control characters.
type OutputLine struct {
	Copy  string `json:"copy"`
	Text  string `json:"text"`
	Error bool   `json:"error,omitempty"` // Text is the reason why the output cannot be read

	start int // of the copy, when it wrote the line
}

// Output calls yield with the output of an app or a copy, until that returns false. query is
// that of /v1/logs.
func Output(ctx context.Context, client *api.Client, target string, query url.Values, yield func([]OutputLine) bool) error {
	name, all := splitTarget(target)
	maps.Copy(all, query)
	return client.Stream(ctx, "/v1/logs/"+name, all, func(raw []byte) bool {
		var chunk api.LogChunk
		_ = json.Unmarshal(raw, &chunk) // an invalid chunk has no lines
		var lines []OutputLine
		for text := range strings.Lines(chunk.Data + chunk.Error) {
			if len(text) > maxOutputLine {
				text = text[:maxOutputLine] + "…"
			}
			lines = append(lines, OutputLine{chunk.Copy, overview.Printable(text), chunk.Error != "", chunk.Start})
		}
		return len(lines) == 0 || yield(lines)
	})
}

// splitTarget returns the path element and the query for "web" or "web/2".
func splitTarget(target string) (name string, query url.Values) {
	name, n, one := strings.Cut(target, "/")
	if query = (url.Values{}); one {
		query.Set("copy", n)
	}
	return url.PathEscape(name), query
}
