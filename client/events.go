package client

import (
	"bytes"
	"context"
	"iter"
	"net/url"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/eventlog/subjects"
)

// Event is a recorded event. Its Payload method returns the typed data, such as *events.AppRestarted.
type Event struct {
	events.Event
	JSON []byte `json:"-"` // the raw event from the agent, including fields that only later releases know
}

// EventOptions selects events. The zero value selects all past events.
type EventOptions struct {
	Filter  string               // a NATS subject pattern such as "app.web.>", without the prefix "ganglion.MESH."
	Apps    []string             // only the events of these apps: of their copies, rollouts, declarations and reflexes
	Follow  bool                 // keep streaming new events; past events are then sent only with Since
	Since   time.Duration        // maximum age of the past events to return
	Missing func(hosts []string) // is called with the hosts whose event logs could not be read
}

// Events yields the recorded events of all hosts, the oldest first. It needs no leader. Over https, a followed stream
// resumes after a broken connection, without a gap or a repeated event.
func (c *Client) Events(ctx context.Context, o EventOptions) iter.Seq2[Event, error] {
	return c.streamEvents(ctx, "/v1/events", o)
}

// maxAppsInQuery keeps a request for events well below the megabyte of headers that an agent reads.
const maxAppsInQuery = 5000

func (c *Client) streamEvents(ctx context.Context, path string, o EventOptions) iter.Seq2[Event, error] {
	query := queryOf("filter", o.Filter, "follow", flagText(o.Follow), "since", formatIfPositive(o.Since))
	if len(o.Apps) <= maxAppsInQuery {
		query["app"] = o.Apps
	}
	f := follower[Event]{label: "events", path: path, query: query, past: max(o.Since, 0), parse: func(line []byte) (Event, error) {
		line = bytes.Clone(line) // the stream reuses its buffer
		e, err := events.Parse(line)
		return Event{e, line}, err
	}}
	all := followStream(ctx, c, o.Missing, f, func() streamPosition[Event] { return eventPosition{} })

	// An agent of 0.6 ignores the parameter app.
	apps := subjects.NewApps(o.Apps)
	return func(yield func(Event, error) bool) {
		all(func(e Event, err error) bool { return err == nil && !apps.Match(e.Event) || yield(e, err) })
	}
}

// Why returns the events that led to the state of an app, a copy such as "web/2", or a host. Each
// cause stands before its effect.
func (c *Client) Why(ctx context.Context, target string) (api.Why, error) {
	name, query := splitTarget(target)
	return get[api.Why](ctx, c, "/v1/why/"+url.PathEscape(name), query)
}
