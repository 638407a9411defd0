package watch

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

const (
	// outputTail is how many past lines FollowOutput begins with.
	outputTail = 200
	// resumeMargin is how much further a resumed read reaches back, to allow for the time until a host gets the request.
	resumeMargin = 5 * time.Second
)

// OutputUpdate is a part of a followed output, or a change of its state.
type OutputUpdate struct {
	Lines []string `json:"lines,omitempty"`
	// Current is set once all past lines have been sent, at the beginning and after each interruption.
	Current bool `json:"current,omitempty"`
	// Interrupted is the reason why the output cannot be read at the moment.
	Interrupted string `json:"interrupted,omitempty"`
}

// FollowOutput sends the last lines of a copy and then each new one, until ctx ends or send returns false. After the loss of
// the agent or of the copy's host, it continues behind the last line that it has sent.
func FollowOutput(ctx context.Context, mesh *client.Client, target string, send func(OutputUpdate) bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f := outputFollower{mesh: mesh, target: target, last: map[outputSource]api.LogChunk{}, send: func(u OutputUpdate) {
		if ctx.Err() == nil && !send(u) {
			cancel()
		}
	}}

	var retry sleep.Backoff
	for {
		// A followed stream does not mark the end of the past lines, so they have a request of their own.
		err := f.read(ctx, false)
		if err == nil {
			f.send(OutputUpdate{Current: true})
			began := time.Now()
			if err = f.read(ctx, true); time.Since(began) > resumeMargin {
				retry.Reset()
			}
		}
		if f.send(OutputUpdate{Interrupted: phrase.Printable(PlainError(err).Error())}); !retry.Wait(ctx) {
			return
		}
	}
}

// outputSource is a copy on one host. Each has its own cursor.
type outputSource struct{ copy, host string }

type outputFollower struct {
	mesh   *client.Client
	target string
	send   func(OutputUpdate)

	last  map[outputSource]api.LogChunk // the last chunk that was sent, without its data
	began time.Time                     // when the request was made that gave the first chunk
}

// read sends the lines that have not been sent. With follow it waits for new lines, and always returns an error.
func (f *outputFollower) read(ctx context.Context, follow bool) (failure error) {
	query := client.LogOptions{Follow: follow, After: slices.Collect(maps.Values(f.last))}
	if len(f.last) == 0 {
		query.Tail, f.began = outputTail, time.Now().Round(0) // the wall clock goes on while a laptop sleeps
	} else { // a host that has sent nothing yet must not send its whole past
		query.Since = max(time.Since(f.began), 0) + resumeMargin
	}

	for chunk, err := range f.mesh.Logs(ctx, f.target, query) {
		switch {
		case err != nil:
			return err
		case chunk.Error != "":
			// The agent would ask that host again, but would not report its return.
			if failure = errors.New(chunk.Host + ": " + chunk.Error); follow {
				return failure
			}
		default:
			var u OutputUpdate
			for _, line := range linesOf(chunk) {
				u.Lines = append(u.Lines, line.Text)
			}
			f.send(u)
			chunk.Data = ""
			f.last[outputSource{chunk.Copy, chunk.Host}] = chunk
		}
	}
	if follow {
		return errors.New("the agent has ended the stream")
	}
	return failure
}
